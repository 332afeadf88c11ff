"""Commands without -H follow the remembered cluster from one manager to the next."""

import json
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from stack.cli.main import run
from stack.console.remembered_manager import FollowingClient, follow_restore
from stack.deploy.images.registry_lookup import RegistryLookup
from stack.engine import endpoint
from stack.engine.client import EngineClient
from stack.errors import EngineUnreachable
from stack.hosts.destination import SSH_LABEL
from tests.unit.stack.engine_server import EngineServer, Failure, Json, serving

H1, H2, H3 = (f"ssh://root@h{number}" for number in (1, 2, 3))


def node(name: str, login: str) -> Json:
    spec = {"Role": "manager", "Labels": {SSH_LABEL: login}}
    return {**EngineServer().nodes[0], "ID": name, "Spec": spec}


class Manager(EngineServer):
    def __init__(self, directory: Path, nodes: list[Json]) -> None:
        super().__init__()
        self.directory, self.nodes = directory, nodes
        self.has_leader = True
        self.dies_at = "nothing"

    def switch_off(self) -> None:
        (self.directory / "off").touch()

    def answer(self, method: str, path: str, query: dict[str, str], body: Json) -> Any:
        if not self.has_leader and not path.endswith(("/_ping", "/info", "/version")):
            raise Failure(503, "no leader")
        found = super().answer(method, path, query, body)
        if self.dies_at in path:
            self.switch_off()
            raise ConnectionResetError
        if "manager" in query.get("filters", ""):
            return [one for one in found if one["Spec"]["Role"] == "manager"]
        return found


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "stackyard.json"


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Manager]]:
    """Three managers behind a script in the place of ssh, after `stack cluster use root@h1`."""
    (tmp_path / "ssh").write_text(
        '#!/bin/sh\n[ "$1" = -G ] && exit\nuntil [ "$1" = -- ]; do shift; done\n'
        f"[ -e {tmp_path}/$2/off ] && {{ echo No route to host >&2; exit 255; }}\n"
        f"export DOCKER_HOST=unix://{tmp_path}/$2/engine.sock\nexec {sys.executable} -m $3\n"
    )
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setattr(endpoint, "_has_stackd", lambda: False)  # whatever this machine has
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    nodes = [node(f"node{number}", f"root@h{number}") for number in (1, 2, 3)]
    managers = [Manager(tmp_path / f"h{number}", nodes) for number in (1, 2, 3)]
    with ExitStack() as servers:
        for one in managers:
            one.directory.mkdir()
            servers.enter_context(serving(one, one.directory))
        assert run(["cluster", "use", "root@h1"]) == 0
        yield managers


def written(hosts: list[Manager], code: int = 0) -> list[int]:
    """Create a network, and return how many writes each host has had."""
    assert run(["network", "create", "net"]) == code
    return [len(one.requests) for one in hosts]


def test_the_next_manager_stands_in_and_is_asked_first_from_then_on(
    hosts: list[Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    hosts[0].switch_off()
    assert written(hosts) == [0, 1, 0]
    advice = "check that the host is up, and that firewalls let SSH through"
    assert f"No route to host ({advice}); going on with {H2}" in capsys.readouterr().err
    assert run(["ls"]) == 0
    assert capsys.readouterr().err == ""
    assert run(["-H", H1, "ls"]) == 1


def test_all_managers_are_named_if_none_answers(
    hosts: list[Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    for one in hosts:
        one.switch_off()
    assert run(["ls"]) == 1
    said = capsys.readouterr().err
    assert [said.count(text) for text in (H1, H2, H3, "stack cluster use")] == [1, 1, 1, 1]


def test_a_manager_without_a_leader_is_the_last_choice(hosts: list[Manager]) -> None:
    hosts[0].has_leader = False
    assert written(hosts) == [0, 1, 0]
    for one in hosts[1:]:
        one.switch_off()
    with FollowingClient.at(None) as client:
        assert client.version()
        assert client.endpoint.url == H1


def test_a_host_of_another_cluster_gets_no_write(hosts: list[Manager]) -> None:
    hosts[0].nodes = [node("restored", "root@h1")]
    assert written(hosts) == [0, 1, 0]
    for one in hosts[1:]:
        one.switch_off()
    assert written(hosts, code=1) == [0, 1, 0]
    assert run(["cluster", "use", "root@h1"]) == 0
    assert written(hosts) == [1, 1, 0]


def test_a_read_is_repeated_at_the_next_manager_and_a_write_is_not(
    hosts: list[Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    hosts[0].dies_at, hosts[1].dies_at = "/services", "/create"
    assert run(["ls"]) == 0
    assert written(hosts, code=1) == [0, 1, 0]
    assert "may have been carried out" in capsys.readouterr().err


def test_a_stored_file_with_one_host_learns_the_managers(hosts: list[Manager], file: Path) -> None:
    file.write_text(f'{{"host": "{H1}", "context": "default"}}\n')
    assert run(["ls"]) == 0
    hosts[0].switch_off()
    assert written(hosts) == [0, 1, 0]


def test_a_change_of_role_is_learned_by_its_own_command(hosts: list[Manager], file: Path) -> None:
    for verb, managers in (("demote", [H1, H2]), ("promote", [H1, H2, H3])):
        assert run(["node", verb, "node3"]) == 0
        assert [*json.loads(file.read_text())["managers"].values()] == managers


@pytest.mark.parametrize(
    ("label", "url"),
    [("root@h3", "ssh://bob@h3"), ("", "ssh://bob@10.0.0.3"), ("-oProxyCommand=x", "")],
)
def test_a_colleague_logs_in_under_their_own_name(
    hosts: list[Manager], file: Path, label: str, url: str
) -> None:
    hosts[0].nodes[2] = {**node("node3", label), "ManagerStatus": {"Addr": "10.0.0.3:2377"}}
    assert run(["cluster", "use", "bob@h1"]) == 0
    assert [*json.loads(file.read_text())["managers"].values()][1:] == ["ssh://bob@h2", url]


def test_a_running_command_keeps_its_cluster_and_does_not_undo_the_choice_of_another(
    hosts: list[Manager], file: Path
) -> None:
    hosts[1].nodes = [node("other", "root@h2")]
    with FollowingClient.at(None) as client:
        assert run(["cluster", "use", "root@h2"]) == 0
        hosts[0].switch_off()
        assert len(client.nodes()) == 3
    assert json.loads(file.read_text())["host"] == H2


def test_a_restore_is_followed_only_when_no_manager_is_left(
    hosts: list[Manager], file: Path
) -> None:
    hosts[2].nodes = [node("restored", "root@h3")]
    for lost, chosen in ((hosts[0], H2), (hosts[1], H3)):
        lost.switch_off()
        with EngineClient.at(H3) as client:
            follow_restore(client, client.nodes())
        assert json.loads(file.read_text())["host"] == chosen
    assert written(hosts) == [0, 0, 1]


def test_unlock_goes_to_no_other_manager(
    hosts: list[Manager], capsys: pytest.CaptureFixture[str]
) -> None:
    hosts[0].switch_off()
    assert run(["cluster", "unlock"]) == 1
    assert capsys.readouterr().err.startswith(f"error: cannot connect to {H1}")


def test_a_lost_connection_is_no_answer_of_a_registry(hosts: list[Manager]) -> None:
    hosts[0].dies_at = "/distribution"
    with EngineClient.at(H1) as client, pytest.raises(EngineUnreachable):
        RegistryLookup(client, "shop")("web:1", "")
