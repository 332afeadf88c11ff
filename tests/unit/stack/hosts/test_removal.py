"""What a removal names, deletes and refuses. The steps on backups run, in a directory of the test."""

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from stack.errors import StackError
from stack.hosts import removal, steps
from stack.hosts.destination import SSH_LABEL, THIS_HOST
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host


class Cluster:
    """The client of a manager and the worker h2, which has backups of the volumes a, b and c."""

    endpoint = SimpleNamespace(scheme="tcp")

    def __init__(self, top: Path) -> None:
        self.top = top
        self.membership: dict[str, str] = {"NodeID": "h2"}
        self.said: list[str] = []
        self.fleet = Fleet(lambda _, text: self.said.append(text), str, may_ask=False)
        for name in "abc":
            (top / name / "run").mkdir(parents=True)

    def nodes(self) -> list[Any]:
        return [
            {"ID": one, "Spec": {"Labels": {SSH_LABEL: one}}, "Status": {"State": "ready"}}
            for one in ("h1", "h2")
        ]

    def info(self) -> Any:
        return {"Swarm": {"NodeID": "h1"}}

    def volumes(self) -> Any:
        states = {"a": "ready", "b": "down", "c": "ready"}
        return {
            "Volumes": [
                {"Name": name, "NodeID": "h1", "NodeState": state, "Use": "data"}
                for name, state in states.items()
            ],
            "Copies": [
                {"Name": name, "Kept": [{"NodeID": "h2", "IsRenewed": name != "c"}]}
                for name in states
            ],
        }

    def step(self, _: Host, name: str, *values: str) -> str:
        if "backups" not in name:
            return ""
        script = f'{steps._STEPS}\ndocker() {{ echo {self.top.parent}; }}\n"$@"'
        return Host(THIS_HOST, self.top, lambda *_: None).run(script, name, *values)

    def removal(self) -> removal.Removal:
        client: Any = self
        return removal.Removal(self.fleet, client, ["h2"], 0)


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    made = Cluster(tmp_path / "stackyard-copies")
    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: False)
    monkeypatch.setattr(removal, "membership", lambda _: made.membership)
    monkeypatch.setattr(removal, "step", made.step)
    monkeypatch.setattr(removal, "apt_step", lambda *_, **__: "")
    monkeypatch.setattr(removal.Removal, "_drain", lambda *_: None)
    monkeypatch.setattr(removal.Removal, "_leave", lambda *_: "")
    with made.fleet:
        yield made


@pytest.mark.parametrize(("volumes", "left"), [("keep", "bc"), ("move", "bc"), ("delete", "")])
def test_a_backup_that_may_be_the_last_is_named_and_goes_only_when_asked(
    cluster: Cluster, volumes: str, left: str
) -> None:
    run = cluster.removal()
    assert run.report_data()
    assert [line.split()[4] for line in cluster.said] == ["b", "c"]
    run.run(volumes, lambda *_: None, lambda _: None)
    assert not cluster.fleet.failures
    assert sorted(one.name for one in cluster.top.glob("*")) == [*left]
    assert cluster.top.exists() == bool(left)


def test_the_default_backup_of_a_removed_stack_is_no_last_one(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    listed = cluster.volumes()
    listed["Copies"][2]["Kept"][0]["IsSpare"] = True
    monkeypatch.setattr(cluster, "volumes", lambda: listed)
    cluster.removal().report_data()
    assert [line.split()[4] for line in cluster.said] == ["b"]


@pytest.mark.parametrize("kept_as", ["daily", "before shrinking"])
def test_older_backups_and_paths_are_named_and_the_one_before_a_shrinking_stays(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, kept_as: str
) -> None:
    listed = cluster.volumes()
    listed["Copies"][0]["Older"] = [{"NodeID": "h2", "IsRenewed": True, "KeptAs": [kept_as]}]
    listed["Paths"] = [{"Name": "/srv", "NodeID": "h2", "Services": ["db"]}]
    monkeypatch.setattr(cluster, "volumes", lambda: listed)
    run = cluster.removal()
    run.report_data()
    is_spare = kept_as == "daily"
    assert ("deletes its older backups of volume a (1)" in cluster.said[0]) == is_spare
    assert "path /srv has data of db" in cluster.said[-1]
    run.run("keep", lambda *_: None, lambda _: None)
    assert (cluster.top / "a").exists() != is_spare


def test_a_host_in_no_cluster_is_not_taken_for_a_node_that_is_ready(cluster: Cluster) -> None:
    cluster.membership = {}
    cluster.removal()
    assert "it is in no cluster, while node h2 is ready" in cluster.said[0]


def test_no_manager_is_drained_whose_vote_is_needed(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = [{**one, "ManagerStatus": {"Reachability": "reachable"}} for one in cluster.nodes()]
    monkeypatch.setattr(cluster, "nodes", lambda: nodes)
    cluster.removal()
    nodes.append({"ID": "h3", "ManagerStatus": {"Reachability": "unreachable"}})
    with pytest.raises(StackError, match="no majority: first bring back or demote h3"):
        cluster.removal()


@pytest.mark.parametrize(
    ("more", "commands"),
    [
        ({}, "run `stack node rm h2`"),
        ({"ManagerStatus": {"Leader": False}}, "run `stack node demote h2` and `stack node rm h2`"),
    ],
)
def test_a_dead_host_gets_the_commands_that_remove_its_node(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, more: dict[str, Any], commands: str
) -> None:
    def refuse(_: Host) -> None:
        raise StackError("no route to host")

    monkeypatch.setattr(Host, "connect", refuse)
    assert cluster.removal().advice_for_dead_hosts() == [], "its node is ready"
    manager, other = cluster.nodes()
    dead = {**other, "Status": {"State": "down"}, **more}
    monkeypatch.setattr(cluster, "nodes", lambda: [manager, dead])
    (advice,) = cluster.removal().advice_for_dead_hosts()
    assert advice.endswith(commands)
