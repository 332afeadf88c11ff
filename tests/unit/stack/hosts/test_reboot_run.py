"""A reboot stops if another node fails midway, at moments that real hosts do not hit at will."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from stack.deploy.draining import drain_trial
from stack.deploy.draining.drain_trial import DrainTrial
from stack.engine.client import EngineClient
from stack.errors import StackError
from stack.hosts import reboot, restarts
from stack.hosts.host import HostError
from stack.hosts.reboot_record import LABEL, Turn, label_text
from tests.unit.stack.engine_server import EngineServer, serving

MANAGERS = ("m1", "m2", "m3")
WORKERS = ("w1", "w2")


def well_node(name: str) -> Any:
    engine = {"Plugins": [{"Type": "Network", "Name": "stackyard"}]}
    node = {
        "ID": name,
        "Version": {"Index": 1},
        "Spec": {"Availability": "active", "Labels": {}},
        "Description": {"Hostname": name, "Engine": engine},
        "Status": {"State": "ready"},
    }
    if name in MANAGERS:
        node["ManagerStatus"] = {"Leader": name == "m3", "Reachability": "reachable"}
    return node


class Hosts:
    """The hosts of a cluster; `during` says what happens while one of them runs a step."""

    def __init__(self, client: EngineClient, nodes: list[Any]) -> None:
        self.client = client
        self.nodes = {node["ID"]: node for node in nodes}
        self.during: dict[str, Callable[[], object]] = {}
        self.silent: set[str] = set()
        self.steps: list[str] = []
        self.boots = 0

    def run(self, script: str, step: str = "", *_: str, **__: float) -> str:
        if script == "systemctl reboot":
            self.boots += 1
        self.steps.append(step)
        if step in self.during:
            self.during[step]()
        return f"boot-{self.boots}"

    def installed_on(self, host: Mock, name: str) -> Mock:
        def ask_manager(_key: str) -> None:
            if name in self.silent:
                raise HostError("it is locked")

        return Mock(host=host, ask_manager=ask_manager)

    def reboot(self, name: str) -> None:
        fleet = Mock(managers=set())
        fleet.locate.return_value = {one: one for one in self.nodes}
        fleet.connect = lambda names: [Mock(run=self.run) for _ in names]
        fleet.each = lambda hosts, work, **_: {host: work(host) for host in hosts}
        request = reboot.Request(
            node_ids=frozenset({name}),
            updates=True,
            allows_new_engine=False,
            moves_volumes=False,
            backs_up=False,
            balancer_wait_s=0,
            timeout_s=0,
        )
        run = reboot.Reboot(self.client, fleet, Mock(), request)
        run.survey("root")
        run.reboot_all()


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hosts]:
    server = EngineServer()
    server.nodes = [well_node(name) for name in (*MANAGERS, *WORKERS)]
    with serving(server, tmp_path) as address, EngineClient.at(address) as client:
        hosts = Hosts(client, server.nodes)
        monkeypatch.setattr(EngineClient, "unlock_key", lambda _: "")
        monkeypatch.setattr(EngineClient, "volumes", lambda _: {})
        monkeypatch.setattr(restarts, "installed_on", hosts.installed_on)
        monkeypatch.setattr(restarts, "STEADY_S", 0)
        yield hosts


@pytest.mark.parametrize("name", ["m1", "w1"])
def test_a_host_reboots_while_the_others_are_well(hosts: Hosts, name: str) -> None:
    hosts.reboot(name)
    assert hosts.boots == 1


@pytest.mark.parametrize("step", ["download_updates", "install_updates"])
@pytest.mark.parametrize("lost", ["m2", "w2"])
@pytest.mark.parametrize("name", ["m1", "w1"])
def test_no_host_reboots_once_another_node_is_down(
    hosts: Hosts, name: str, lost: str, step: str
) -> None:
    hosts.during[step] = lambda: hosts.nodes[lost]["Status"].update(State="down")
    with pytest.raises(StackError, match=f"stopped at {name}: .*{lost} is down"):
        hosts.reboot(name)
    assert hosts.boots == 0
    assert ("install_updates" in hosts.steps) == (step == "install_updates")
    assert hosts.nodes[name]["Spec"]["Availability"] == "active"


def test_no_manager_reboots_while_the_leader_overlooks_a_silent_one(hosts: Hosts) -> None:
    hosts.during["install_updates"] = lambda: hosts.silent.add("m2")
    with pytest.raises(StackError, match="manager m2 does not answer"):
        hosts.reboot("m1")
    assert hosts.boots == 0


def test_no_host_reboots_once_another_command_has_begun_a_turn(hosts: Hosts) -> None:
    turn = {LABEL: label_text(Turn(availability="active", boot_id="other"))}
    hosts.during["install_updates"] = lambda: hosts.nodes["m2"]["Spec"].update(Labels=turn)
    with pytest.raises(StackError, match="another command is rebooting m2"):
        hosts.reboot("m1")
    assert hosts.boots == 0


def test_no_host_reboots_if_the_leader_fails_to_move_a_volume(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    def trial(_: EngineClient, node: Any) -> DrainTrial:
        if hosts.nodes[node["ID"]]["Spec"]["Availability"] == "drain":
            return DrainTrial(failures={"db.1-data": "the disk is full"}, is_drained=True)
        return DrainTrial(moving=["db.1-data"])

    monkeypatch.setattr(reboot, "try_drain", trial)
    monkeypatch.setattr(drain_trial, "try_drain", trial)
    with pytest.raises(StackError, match="could not be moved: the disk is full"):
        hosts.reboot("w1")
    assert hosts.boots == 0
    assert hosts.nodes["w1"]["Spec"]["Availability"] == "active"
