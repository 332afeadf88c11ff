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


def test_the_engine_clears_the_entrypoint_for_what_an_older_node_passes_on(
    machine: Machine,
) -> None:
    engine = partial(machine.cluster.lab.engine, 2)
    request = {"Image": IMAGE, "Entrypoint": NO_ENTRYPOINT, "Cmd": ["sleep", "1"]}
    container = f"/containers/{engine('POST', '/containers/create', request)['Id']}"
    program = engine("GET", f"{container}/json")["Path"]
    engine("DELETE", container)
    assert program == "sleep"
