"""``stack node add --replace`` with the real client, API and leader, on simulated hosts.

Only the part that needs SSH is left out; `tests/e2e/hosts/test_node_replace.py` has that.
"""

import json
import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.model.nodes.node import Node
from stack.cli.nodes import node_add
from stack.console.command_context import api_client
from stack.engine.client import EngineClient
from stack.hosts.adding import Addition
from stack.hosts.ports import Peer
from stack.hosts.succession import LABEL_PREFIX
from tests.simulation import data_cluster
from tests.simulation.data_cluster import DataCluster

SAVED = {"x-stack": {"backups": 1, "verify": False}}
REPLACE = "node add --replace h2 root@h4"


class Site:
    """The manager h3, the workers h1 and h2, and the spare host h4. Services begin on h2."""

    def __init__(self, cluster: DataCluster) -> None:
        self.cluster = cluster
        self.old = cluster.hosts["h2"]
        self.new = cluster.hosts["h4"]
        self.before_removal: Callable[[], None] = lambda: None
        self.before_join: Callable[[], None] = lambda: None
        self.lose("h4")
        self.stack("node rm h4")
        self.stack("node update --label-add disk=ssd --label-add bare h2")

    def stack(self, command: str, *, code: int = 0) -> str:
        found, printed = self.cluster.type(command.split())
        assert found == code, printed
        self.cluster.run_for(5)
        return printed

    def deploy(self, *mounts: str, deploy: Any = None, **volumes: Any) -> None:
        service = {
            "image": "db:1",
            "network_mode": "none",
            "volumes": [*mounts, *(f"{key}:/{key}" for key in volumes)],
            "deploy": deploy or only_on("node.labels.disk == ssd"),
        }
        file = self.cluster.root / "compose.yml"
        file.write_text(json.dumps({"services": {"db": service}, "volumes": volumes}))
        self.stack(f"deploy -d --resolve-image never -c {file} shop")
        if any(volumes.values()):  # backups go only to nodes with the labels of their services
            self.stack("node update --label-add disk=ssd h1")
        self.cluster.run_for(20)  # for the first backup

    def lose(self, name: str) -> None:
        self.cluster.cut(self.cluster.hosts[name])
        self.cluster.hosts[name].power_off()
        self.cluster.run_for(6)

    def bring_back(self, name: str) -> None:
        self.cluster.hosts[name].is_connected = True
        self.cluster.hosts[name].wake.set()
        self.cluster.run_for(3)

    def node(self, host: str) -> Node | None:
        return self.cluster.state.node(self.cluster.hosts[host].node_id)

    def writes(self, host: str, volume: str = "shop_rows") -> frozenset[int]:
        return self.cluster.ledger.disks[host].data.get(volume, frozenset())

    def runs_with_old_data(self, host: str) -> bool:
        has_data = min(self.writes("h2")) in self.writes(host)
        return has_data and bool(self.cluster.hosts[host].running())

    def is_unfinished(self) -> bool:
        return any(key.startswith(LABEL_PREFIX) for key in self.cluster.state.cluster.spec.labels)


class SimulatedAddition(Addition):
    """Lets the spare host join, without SSH."""

    def __init__(self, site: Site, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._site = site

    def run(self, *_: object) -> str:
        site = self._site
        joined = site.node("h4")
        site.before_removal()
        self._before_join(Peer("h4", "10.0.0.4", False, node_id=joined.id if joined else ""))
        site.before_join()
        if joined is None:
            site.cluster.join(site.new)
            node = site.node("h4")
            spec = replace(node.spec, availability=self._request.availability or "active")
            site.cluster.store.put(replace(node, spec=spec))
            site.cluster.run_for(2)
        self.hosts = [site.new]
        self.node_ids = {site.new: site.new.node_id}
        return "joined"


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    cluster = DataCluster(dict.fromkeys(("h1", "h2", "h4", "h3"), 0.3))
    with cluster.running():
        made = Site(cluster)
        monkeypatch.setattr(node_add, "Addition", partial(SimulatedAddition, made))
        monkeypatch.setattr(node_add, "connect_to_cluster", api_client)
        yield made
        assert not cluster.errors


def only_on(*constraints: str) -> dict[str, Any]:
    return {"placement": {"constraints": constraints}}


def test_the_new_node_gets_labels_and_data_after_the_age_was_shown(site: Site) -> None:
    site.deploy("/cache", rows=SAVED)
    site.lose("h2")
    site.cluster.run_for(180)
    said = site.stack(REPLACE)
    assert said.index("is 3 minutes old") < said.index("h2 is removed")
    assert site.node("h2") is None
    assert site.node("h4").spec.labels == {"disk": "ssd", "bare": ""}
    assert site.runs_with_old_data("h4")
    [anonymous] = site.old.storage.volumes.keys() - {"shop_rows"}
    assert min(site.writes("h2", anonymous)) in site.writes("h4", anonymous)
    assert not site.is_unfinished()


@pytest.mark.parametrize("writes", range(1, 6))
def test_a_second_run_finishes_when_the_client_has_ended_after_any_change(
    site: Site, writes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.deploy(rows=SAVED)
    site.lose("h2")
    answer = site.cluster.answer
    changes = []

    def answer_and_end(method: str, *request: Any) -> Any:
        response = answer(method, *request)
        if method != "GET":
            changes.append(request)
            if len(changes) == writes:
                raise KeyboardInterrupt
        return response

    monkeypatch.setattr(site.cluster, "answer", answer_and_end)
    assert site.cluster.type(REPLACE.split())[0] == 130
    if site.is_unfinished():
        site.stack(REPLACE)
    site.cluster.run_for(5)
    assert site.runs_with_old_data("h4")
    assert not site.is_unfinished()


def test_a_host_with_the_old_name_does_not_start_on_the_volume_that_is_being_filled(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.deploy(rows=SAVED, deploy=only_on("node.hostname == h2"))
    site.lose("h2")
    same_name = data_cluster._description("h2", is_unfenced=False)
    monkeypatch.setattr(data_cluster, "_description", lambda *_, **__: same_name)
    at_start = []
    site.cluster.on_assigned = lambda host, _: at_start.append(site.writes(host.name))
    site.stack(REPLACE)
    assert site.runs_with_old_data("h4")
    assert all(at_start)
    assert "node h2 is up" in site.stack(REPLACE, code=1)


def test_a_node_that_is_up_or_returns_during_the_installation_is_refused(site: Site) -> None:
    assert "node h2 is up" in site.stack(REPLACE, code=1)
    site.lose("h2")
    site.before_removal = partial(site.bring_back, "h2")
    assert "node h2 is up" in site.stack(REPLACE, code=1)
    assert site.node("h2") is not None
    assert not site.is_unfinished()


def test_the_successor_is_one_host_that_is_no_node_yet(site: Site) -> None:
    site.lose("h2")
    assert "one new host" in site.stack(f"{REPLACE} root@h5", code=2)
    site.stack("node add root@h4")
    assert "is node h4 already" in site.stack(REPLACE, code=1)
    assert site.node("h2") is not None


def test_data_without_a_backup_needs_consent_and_its_service_waits(site: Site) -> None:
    site.deploy("/srv/files:/files", rows={})
    site.lose("h2")
    said = site.stack(REPLACE, code=2)
    assert "shop_rows: It has no backup" in said
    assert "/srv/files: Bind mounts have no backups" in said
    assert site.node("h2") is not None

    said = site.stack(f"{REPLACE} --yes", code=1)
    for command in ("volume use shop_rows h4", "volume use /srv/files h4"):
        assert not site.new.running()
        assert f"`stack {command}`" in said
        site.stack(command)
    assert site.new.running()


def test_data_that_stays_lost_beside_restored_data_gets_one_command(site: Site) -> None:
    site.deploy(rows=SAVED)
    usual = {"image": "db:1", "network_mode": "none"}
    file = site.cluster.root / "compose.yml"
    project = json.loads(file.read_text())
    index = usual | {
        "volumes": ["index:/index"],
        "deploy": only_on("node.hostname != h1", "node.role == worker"),
    }
    project["services"]["search"] = index
    project["volumes"]["index"] = {"x-stack": {"backups": 0}}
    file.write_text(json.dumps(project))
    site.stack(f"deploy -d --resolve-image never -c {file} shop")
    site.lose("h2")
    said = site.stack(f"{REPLACE} --yes", code=1)
    assert site.runs_with_old_data("h4")
    assert re.findall(r"`stack (volume use .*?)`", said) == ["volume use shop_index h4"]


def test_a_volume_of_each_node_starts_empty_only_with_consent(site: Site) -> None:
    site.deploy(rows={}, deploy={"mode": "global"})
    site.lose("h2")
    assert "shop_rows: Each node has its own" in site.stack(REPLACE, code=2)
    site.stack(f"{REPLACE} --yes")
    assert site.new.running()


def test_an_anonymous_volume_without_backups_is_waited_for(site: Site) -> None:
    site.deploy("/rows")
    site.lose("h2")
    assert "shop_db waits for volume shop_db.1-rows-" in site.stack(f"{REPLACE} --yes", code=1)
    assert not site.new.running()


def test_a_cache_without_backups_starts_empty_only_with_consent(site: Site) -> None:
    site.deploy("/var/cache/pages")
    site.lose("h2")
    assert "start empty" in site.stack(REPLACE, code=2)
    site.stack(f"{REPLACE} --yes")
    assert site.new.running()


def test_a_volume_that_has_failed_over_keeps_its_newer_data(site: Site) -> None:
    site.deploy(rows={"x-stack": {**SAVED["x-stack"], "failover_after": "30s"}})
    site.lose("h2")
    site.cluster.run_for(90)
    since_failover = site.writes("h1")
    assert "shop_rows: It was restored on h1 already" in site.stack(REPLACE)
    assert site.runs_with_old_data("h1")
    assert site.writes("h1") >= since_failover
    assert not site.writes("h4")


def test_a_failed_restore_is_repeated_by_the_next_run(site: Site) -> None:
    site.deploy(rows=SAVED)
    site.lose("h2")
    site.before_join = partial(site.lose, "h1")
    assert "is on h1, which is down" in site.stack(REPLACE, code=1)
    assert not site.new.running()
    site.before_join = partial(site.bring_back, "h1")
    site.stack(REPLACE)
    assert site.runs_with_old_data("h4")


def test_a_backup_on_a_node_that_is_down_is_named_before_an_empty_start(site: Site) -> None:
    site.deploy(rows=SAVED)
    site.lose("h1")
    site.lose("h2")
    assert "No backup can be restored at present" in site.stack(REPLACE, code=2)
    assert "`stack backup ls shop_rows`" in site.stack(f"{REPLACE} --yes", code=1)


def test_constraints_on_the_old_host_are_named_before_and_after(site: Site) -> None:
    site.deploy(rows=SAVED, deploy=only_on("node.hostname == H2", "node.hostname != h1"))
    site.lose("h2")
    said = site.stack(REPLACE, code=1)
    assert said.index("shop_db has the constraint") < said.index("h2 is removed")
    assert "'node.hostname == H2', which keeps it off h4" in said
    assert "!= h1" not in said
    site.deploy(rows=SAVED, deploy=only_on("node.hostname == h4"))
    assert site.runs_with_old_data("h4")


@pytest.mark.parametrize(
    ("option", "expected"), [("", "drain"), ("--availability=active", "active")]
)
def test_a_drained_node_has_a_drained_successor_by_default(
    site: Site, option: str, expected: str
) -> None:
    site.stack("node drain h2")
    site.lose("h2")
    said = site.stack(f"{REPLACE} {option}")
    assert site.node("h4").spec.availability == expected
    assert ("it takes no tasks" in said) == (expected == "drain")


def test_neither_the_drain_nor_the_label_of_an_unfinished_reboot_is_inherited(site: Site) -> None:
    site.deploy(rows=SAVED)
    turn = 'com.stackyard.reboot={"availability":"active","boot_id":"1"}'
    site.stack(f"node update --availability drain --label-add {turn} h2")
    site.lose("h2")
    site.stack(REPLACE)
    assert site.node("h4").spec.labels.keys() == {"disk", "bare"}
    assert site.runs_with_old_data("h4")


def test_a_node_that_returns_after_an_interrupted_run_stays(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    site.lose("h2")
    monkeypatch.setattr(EngineClient, "remove_node", interrupt)
    site.stack(f"{REPLACE} --managers 1", code=130)
    site.bring_back("h2")
    assert "h2 is back, and stays a worker" in site.stack(REPLACE, code=1)
    assert not site.is_unfinished()
