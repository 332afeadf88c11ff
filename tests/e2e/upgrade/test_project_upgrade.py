"""Stacks of 2fae4e63 with each kind of path keep their containers and data through an upgrade.

A site answers every request meanwhile; `scripts/soak upgrade` has the same with systemd and HTTPS.
That release made volumes of the writable paths of a laptop, and bind mounts of those of a node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from tests.e2e.upgrade.earlier_releases import hosts_with, upgrade
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.programs import tool
from tools.workloads.checkouts import AT_ONCE, Checkout, Json, bind, on, printed_commands
from tools.workloads.deploying_machines import laptop, manager
from tools.workloads.probe_service import PORT, load, probe, unchecked_server
from tools.workloads.real_databases import add_keys, keys, redis

RELEASE = "2fae4e63"
SITE_PORT = 8080
LARGE_LINES = 1_000_000  # more than the 4 MiB that travel with a deployment


@dataclass(frozen=True)
class Stack:
    """A project whose service `app` mounts its paths.

    Attributes:
        files: what every checkout has.
        written: the files to which the container appends, by their paths in it.
    """

    name: str
    mounts: tuple[str | Json, ...]
    files: Mapping[str, str]
    written: tuple[str, ...]

    def services(self, edition: str) -> dict[str, Json]:
        services = {"app": {**lean(), "volumes": [*self.mounts]}}
        if self is DECLARED:
            services["app"]["deploy"]["placement"] = on(MANAGER)
        if self is SENT:
            services["cache"] = redis(placement=on(WORKERS[0]))
        return {
            name: {**one, "environment": {"EDITION": edition}} for name, one in services.items()
        }

    def check_out(self, project: Checkout, edition: str = "first") -> Checkout:
        project.write(self.files)
        project.describe(self.services(edition))
        return project


SENT = Stack(
    "sent",
    (
        "./site.conf:/site.conf:ro",
        "./pages:/pages:ro",
        "./settings:/settings",
        "./filled:/filled",
        "./empty:/empty",
        "./large:/large",
    ),
    {
        "site.conf": "first",
        "pages/index": "first",
        "settings/main": "first",
        "filled/seed": "",
        "large/model": "line\n" * LARGE_LINES,
    },
    ("/filled/seed", "/empty/log", "/large/log"),
)
HELD = Stack(
    "held",
    ("./data:/data", "./app.db:/app.db", "./app.conf:/app.conf"),
    {"app.db": "", "app.conf": "first"},
    ("/data/log", "/app.db"),
)
DECLARED = Stack("declared", (bind("./data", "/data", host_path=True),), {}, ("/data/log",))
REMOVED = Stack("removed", ("./data:/data",), {}, ("/data/log",))
ON_THE_NODE = (HELD, DECLARED, REMOVED)


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with hosts_with(RELEASE) as made:
        made.stack("cluster", "init", "--advertise-addr", made.address(MANAGER))
        for host in WORKERS:
            made.join(host)
        made.load_images("guestbook")
        yield made


def old_stack(project: Checkout, arguments: str) -> str:
    return project.type(f"{tool(f'stackyard-{RELEASE}')}/.venv/bin/stack {arguments}")


def append(stack: Stack, project: Checkout, word: str) -> None:
    project.inside("app", f"echo {word} | tee -a {' '.join(stack.written)}")


def check(stack: Stack, project: Checkout, words: str) -> None:
    for path in stack.written:
        assert project.inside("app", f"cat {path}").split() == words.split(), (stack.name, path)


def mount_types(cluster: Cluster, service: str) -> set[str]:
    mounts = cluster.service(service)["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    return {one["Type"] for one in mounts}


def check_that_previews_are_refused(cluster: Cluster, project: Checkout) -> None:
    """These managers would deploy an ordinary stack, and never remove it."""

    def objects() -> list[object]:
        keys = {
            "services": "ID",
            "secrets": "ID",
            "configs": "ID",
            "networks": "Name",
            "stacks": "Name",
        }
        return [{one[key] for one in cluster.api("GET", f"/{kind}")} for kind, key in keys.items()]

    project.write({"data/seed": "first"})
    project.describe({"app": {"image": lean()["image"], "volumes": ["./data:/data"]}})
    before = objects()
    for command in (f"deploy {AT_ONCE} --preview draft", "-p draft up -d --preview"):
        assert "stack cluster upgrade" in project.type(f"stack {command}", code=1)
    assert objects() == before
    for host in HOSTS:
        assert "draft" not in str(cluster.lab.engine(host, "GET", "/volumes"))


@contextmanager
def visited(site: Checkout) -> Iterator[None]:
    """Deploy a site with the old client, and ask it through each node as long as the context lasts."""
    cluster = site.cluster
    site.describe({"web": unchecked_server(f"{SITE_PORT}:{PORT}", replicas=2)})
    old_stack(site, f"deploy {AT_ONCE}")
    addresses = [cluster.address(host) for host in HOSTS]

    def answers(address: str) -> bool:
        said = cluster.lab.enter(MANAGER, *probe("ask", "tcp", address, SITE_PORT, 2))
        return "error" not in said.stdout

    wait_for("the site on all nodes", lambda: all(map(answers, addresses)))
    with load(cluster.lab.argv_in(MANAGER, *probe("load", SITE_PORT, *addresses))) as requests:
        yield
    assert not requests.bad, requests.errors
    assert requests.good > len(addresses)


def upgrade_all(cluster: Cluster) -> None:
    with cluster.long_heartbeats():
        for host in (WORKERS[0], MANAGER, WORKERS[1]):
            upgrade(cluster, host)
        wait_for(
            "all nodes to report the new release",
            lambda: (
                not any(
                    RELEASE[:7] in cluster.node(host)["Description"]["StackdVersion"]
                    for host in HOSTS
                )
            ),
        )


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_stacks_with_each_kind_of_path_are_upgraded_without_a_restart_and_lose_nothing(
    cluster: Cluster,
) -> None:
    with laptop(cluster) as own_machine, manager(cluster) as server:
        first = {SENT.name: SENT.check_out(Checkout(own_machine, SENT.name))}
        first |= {one.name: one.check_out(Checkout(server, one.name)) for one in ON_THE_NODE}
        first[DECLARED.name].type("mkdir data")
        for stack in (SENT, *ON_THE_NODE):
            old_stack(first[stack.name], f"deploy {AT_ONCE}")
            append(stack, first[stack.name], "old")
        add_keys(first[SENT.name], 1000)
        assert mount_types(cluster, "held_app") == {"bind"}
        old_stack(first[REMOVED.name], "rm removed")

        check_that_previews_are_refused(cluster, Checkout(own_machine, "branch"))
        site = Checkout(own_machine, "site")
        with visited(site):
            containers = cluster.container_ids()
            upgrade_all(cluster)
        assert cluster.container_ids() == containers
        containers -= cluster.container_ids("site_web")
        site.type("stack rm site")

        # A declared bind mount names the directory of its checkout, so it is deployed from there.
        later = {DECLARED.name: first[DECLARED.name]}
        for stack in (SENT, HELD, REMOVED):
            later[stack.name] = stack.check_out(Checkout(own_machine, stack.name, "later"))
        for stack in (SENT, HELD, DECLARED):
            later[stack.name].type("stack diff --resolve-image never")
            later[stack.name].deploy()
            assert cluster.container_ids() == containers, stack.name

        later[SENT.name].write(dict.fromkeys(("site.conf", "pages/index", "settings/main"), "new"))
        for stack in (SENT, *ON_THE_NODE):
            project = later[stack.name]
            project.describe(stack.services("second"))
            project.deploy()
            check(stack, project, "old")
            append(stack, project, "new")
        assert not cluster.container_ids() & containers
        sent = later[SENT.name]
        assert keys(sent) == 1000
        assert sent.inside("app", "cat /site.conf /pages/index /settings/main") == "new" * 3
        assert sent.inside("app", "wc -l </large/model") == str(LARGE_LINES)
        assert mount_types(cluster, "held_app") == {"bind"}, "until somebody asks"

        held = later[HELD.name]
        [command] = printed_commands("\n".join(held.findings()), "--convert-mounts")
        assert "data stays in" not in held.type(command)
        assert mount_types(cluster, "held_app") == {"volume"}
        check(HELD, held, "old new")
        assert not printed_commands("\n".join(held.findings()), "--convert-mounts")
        held.write({"app.conf": "edited"})
        held.deploy()
        assert held.inside("app", "cat /app.conf") == "edited"
        held.type(f"stack volume move held_dir-data h{WORKERS[1]}")
        assert held.container("app").host == WORKERS[1]
        check(HELD, held, "old new")
        assert mount_types(cluster, "declared_app") == {"bind"}
