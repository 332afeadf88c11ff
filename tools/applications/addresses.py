"""Checks programs that look for their own address, or remember that of another container.

Each has a directory of `projects/`, a set of scripts/build-test-image and a function in
`ADDRESS_CHECKS`, all under one name. The function gets the running project, and causes its own
events in place of those of `life.py`. Compose runs it before the cluster does, as both publish the
same ports on h1.

    nextjs     listens on $HOSTNAME; it answers a peer and on each node's port, in every release
    sentinel   writes work after two failovers of Redis, and the sentinels list no server twice
    nginx      reaches each backend after that backend's restart, without restarting itself
    consul     refuses to start with several private addresses; it answers at the one it has chosen

The images of Next.js and Consul need micromamba, and Next.js comes from npm.
"""

import json
import time
from collections.abc import Callable, Sequence
from functools import partial

from tools.applications.client import PAUSE_S
from tools.applications.installation import Project
from tools.applications.life import Report
from tools.applications.sentinel import check_sentinel
from tools.lab.cluster import Cluster, wait_for
from tools.lab.host import LabError
from tools.lab.programs import tool
from tools.workloads.deploying_machines import compose_host, laptop

_ANSWER_LIMIT_S = 60.0
"""These servers start within seconds, even on a busy machine."""

_NEXT_RELEASES = 4
"""A container with several addresses can get the right one by chance, but hardly each time."""

_LOG_LINES = 15
"""So many lines of each container are shown after a failure."""


def check_addresses(cluster: Cluster, names: Sequence[str], report: Report) -> list[str]:
    """Run some checks under Compose and on the cluster, and return the projects that failed."""
    compose = tool("compose").resolve() / "cli-plugins/docker-compose"
    failed = []
    with compose_host(cluster, compose) as server, laptop(cluster) as deploying:
        for name in names:
            cluster.load_images(name)
            for machine in (server, deploying):
                project = Project(name, machine)
                began_s = time.monotonic()
                try:
                    project.up()
                    ADDRESS_CHECKS[name](project)
                except (AssertionError, LabError) as error:
                    failed.append(project.name)
                    report(f"{project.name}: failed: {error}")
                    report(project.logs(_LOG_LINES))
                else:
                    report(f"{project.name}: passed after {time.monotonic() - began_s:.0f} s")
                project.remove()
    return failed


def check_nextjs(project: Project) -> None:
    """Reach a server that listens on its host name, in each release and after a restart."""

    def expect_release(release: int) -> None:
        text = f"Release {release}"
        _expect_at_port(project, 3000, "/", text)
        _expect_from_peer(project, "http://web:3000/", text)

    expect_release(1)
    for release in range(2, _NEXT_RELEASES + 1):
        project.change_variable(release)
        expect_release(release)
    _restart(project, "web")
    expect_release(_NEXT_RELEASES)


def check_nginx(project: Project) -> None:
    """Reach each backend after its restart, through an nginx that keeps running."""
    for service, host_name in {"app": "backend", "api": "api"}.items():
        greeting = f"Hello from container {host_name}"
        _expect_at_port(project, 8080, f"/{service}", greeting)
        _restart(project, service)
        _expect_at_port(project, 8080, f"/{service}", greeting)


def check_consul(project: Project) -> None:
    """Reach Consul at its port and at the address that it has chosen, also after a restart."""

    def expect_word() -> None:
        path = "/v1/kv/order?raw"
        _expect_at_port(project, 8500, path, "paid")
        agent = json.loads(project.http(project.nodes[0], 8500, "/v1/agent/self"))
        _expect_from_peer(project, f"http://{agent['Member']['Addr']}:8500{path}", "paid")

    put = partial(project.run, "consul", "consul", "kv", "put", "order", "paid")
    wait_for("Consul to take a write", put, limit_s=_ANSWER_LIMIT_S, pause_s=PAUSE_S)
    expect_word()
    _restart(project, "consul")
    expect_word()


ADDRESS_CHECKS: dict[str, Callable[[Project], None]] = {
    "nextjs": check_nextjs,
    "sentinel": check_sentinel,
    "nginx": check_nginx,
    "consul": check_consul,
}


def _expect_at_port(project: Project, port: int, path: str, text: str) -> None:
    for host in project.nodes:
        _expect(f"at h{host}:{port}{path}", partial(project.http, host, port, path), text)


def _expect_from_peer(project: Project, url: str, text: str) -> None:
    request = partial(project.run, "peer", "timeout", "5", "wget", "-qO-", url)
    _expect(f"at {url} from a peer", request, text)


def _expect(place: str, request: Callable[[], str], text: str) -> None:
    """Wait for the first successful answer, which must have the text."""
    answer = wait_for(f"{text!r} {place}", request, limit_s=_ANSWER_LIMIT_S, pause_s=PAUSE_S)
    assert text in answer, f"the answer {place} lacks {text!r}: {answer}"


def _restart(project: Project, service: str) -> None:
    """Restart only this service. Another container that restarted would resolve its names anew."""
    former_starts = project.starts()
    project.command("restart", service)
    ended = len(former_starts - project.starts())
    assert ended == 1, f"the restart of {service} has ended {ended} containers"
