"""Values of a compose file reach real containers as they do with Docker Compose."""

import json
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from stack.engine_api.well_known import NO_ENTRYPOINT
from tests.support.named_pipes import written_once
from tools.lab.cluster import HOSTS, Cluster
from tools.lab.programs import tool
from tools.support.small_image import busybox_archive
from tools.workloads.deploying_machines import Machine, compose_host, laptop

IMAGE = "stackyard/with-entrypoint:1"
SETTINGS = ('ENTRYPOINT ["/bin/sh", "-c", "sleep 100000"]', 'CMD ["sleep", "99999"]')
SERVICE = {"image": IMAGE, "network_mode": "host", "stop_signal": "SIGKILL"}
VARIABLES = {"SUBJECT": "Hello {{ .Name }}", "PATTERN": "{{year}}/{{title}}", "X": '{{ "x" }}'}


@pytest.fixture(scope="module")
def machine(hosts: Cluster) -> Iterator[Machine]:
    hosts.restore()
    query = urlencode({"fromSrc": "-", "repo": IMAGE, "changes": SETTINGS}, doseq=True)
    with laptop(hosts) as machine, tempfile.NamedTemporaryFile() as file:
        Path(file.name).write_bytes(busybox_archive())
        for host in HOSTS:
            with Path(file.name).open("rb") as content:
                hosts.lab.engine(host, "POST", f"/images/create?{query}", content)
        machine.tags.append(IMAGE)
        yield machine
        hosts.restore()


def project(machine: Machine, name: str, services: dict[str, Any]) -> Path:
    directory = machine.directory / name
    directory.mkdir()
    entries = {key: {**SERVICE, **keys} for key, keys in services.items()}
    (directory / "compose.yaml").write_text(json.dumps({"services": entries}))
    return directory


def processes(machine: Machine, name: str) -> dict[str, Any]:
    """The command line and the variables of each service's container."""
    found = {}
    for container in machine.containers(name):
        details = machine.cluster.inspect(container)
        pairs = (one.partition("=") for one in details["Config"]["Env"] or ())
        variables = {key: value for key, _, value in pairs if key in VARIABLES}
        found[container.service] = [details["Path"], *details["Args"]], variables
    return found


def test_entrypoints_commands_and_braces_are_those_of_compose(machine: Machine) -> None:
    services = {
        "cleared": {"entrypoint": [], "command": ["sleep", "77777"], "environment": VARIABLES},
        "bare": {"entrypoint": ""},
        "kept": {"command": []},
    }
    with compose_host(machine.cluster, tool("compose") / "cli-plugins/docker-compose") as compose:
        directory = project(compose, "values", services)
        try:
            compose.deploy(directory)
            expected = processes(compose, "values")
        finally:
            compose.remove(directory, "values")
    assert expected["cleared"] == (["sleep", "77777"], VARIABLES)

    directory = project(machine, "values", services)
    said = machine.deploy(directory, "--resolve-image", "never")
    assert "warning" not in said
    assert processes(machine, "values") == expected

    run = ("run", "--entrypoint", "", "-e", "A={{.Task.Slot}}", "kept", "sh", "-c", "echo $A")
    assert machine.run(directory, "stack", *run).stdout.splitlines()[-1] == "{{.Task.Slot}}"
    imported = machine.directory / "imported"
    machine.cluster.stack("import", "values", "-o", str(imported))
    assert "Hello {{ .Name }}" in (imported / "docker-compose.yml").read_text()
    compared = machine.run(imported, "stack", "diff", "--resolve-image", "never")
    assert "TaskTemplate" not in compared.stdout, compared.stdout
    assert compared.returncode in {0, 10}, compared.stdout


@pytest.mark.variant(of="test_a_named_pipe_is_read_once")
def test_the_values_of_a_named_pipe_reach_the_container(machine: Machine) -> None:
    web = {"env_file": ".env", "environment": {"X": "${SUBJECT:-changeme}"}}
    directory = project(machine, "piped", {"web": web})
    with written_once(directory / ".env", b"SUBJECT=real\n"):
        machine.deploy(directory, "--strict", "--resolve-image", "never")
    _, variables = processes(machine, "piped")["web"]
    assert variables == {"SUBJECT": "real", "X": "real"}


def test_the_engine_clears_the_entrypoint_for_what_an_older_node_passes_on(
    machine: Machine,
) -> None:
    engine = partial(machine.cluster.lab.engine, 2)
    request = {"Image": IMAGE, "Entrypoint": NO_ENTRYPOINT, "Cmd": ["sleep", "1"]}
    container = f"/containers/{engine('POST', '/containers/create', request)['Id']}"
    program = engine("GET", f"{container}/json")["Path"]
    engine("DELETE", container)
    assert program == "sleep"


@pytest.mark.parametrize(
    ("keys", "options"),
    [
        ({"ports": ["5173:5173"], "network_mode": "bridge"}, ()),
        ({"deploy": {"restart_policy": {"delay": "1s"}}}, ("--atomic",)),
    ],
)
@pytest.mark.variant(of="test_a_wait_fails_once_only_a_loop_is_left")
def test_a_service_that_ends_at_once_fails_before_the_timeout(machine, keys, options) -> None:
    name = f"tool{len(options)}"
    directory = project(machine, name, {"tool": {"entrypoint": ["echo", "usage"], **keys}})
    words = ("stack", "deploy", "--resolve-image", "never", "--timeout", "100", *options)
    done = machine.run(directory, *words)
    assert done.returncode in {1, 3}, done.stdout
    assert f"{name}_tool: a task ended at once with exit code 0" in done.stdout
    file = directory / "compose.yaml"
    job = {**SERVICE, "entrypoint": ["echo", "usage"], **keys, "deploy": {}, "restart": "no"}
    file.write_text(json.dumps({"services": {"tool": job}}))
    machine.deploy(directory, "--resolve-image", "never")


@pytest.mark.variant(of="test_a_file_has_the_time_of_its_content_unless_it_is_a_template")
def test_a_mounted_file_has_one_time_on_all_replicas_until_it_is_edited(machine: Machine) -> None:
    web = {"volumes": ["./site:/site:ro"], "deploy": {"replicas": 2}}
    directory = project(machine, "site", {"web": web})
    (directory / "site").mkdir()

    def times_after_deploying(page: str) -> set[str]:
        (directory / "site/index.html").write_text(page)
        machine.deploy(directory, "--resolve-image", "never")
        stat = ("/bin/busybox", "stat", "-c", "%y", "/site/index.html")
        times = [machine.cluster.enter(one, *stat).stdout for one in machine.containers("site")]
        assert len(times) == 2
        return set(times)

    (first,) = times_after_deploying("one")
    (second,) = times_after_deploying("two")
    assert second > first
