"""``--data-from`` with the real client, API and leader, on the hosts of the simulation of data."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.features.previews.rules import end_preview
from cluster.locality.homes import homes_of
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_scenarios import HOSTS

SAVED = {"x-stack": {"backups": 1, "verify": False}}
DUMPED = {"x-stack": {**SAVED["x-stack"], "dump": ["dump"], "restore": ["restore"]}}
COPY = "--preview --data-from shop pr"


class Shop:
    """A cluster in which the stack shop has one service, with backups of two volumes."""

    def __init__(self, cluster: DataCluster) -> None:
        self.cluster = cluster

    def stack(self, command: str, *, code: int = 0) -> str:
        found, printed = self.cluster.type(command.split())
        assert found == code, printed
        self.cluster.run_for(3)
        return printed

    def deploy(self, options: str, *, code: int = 0, **volumes: Any) -> str:
        volumes = volumes or {"rows": SAVED, "files": {**SAVED, "name": "all-files"}}
        mounts = [f"{key}:/{key}" for key in volumes]
        service = {"image": "db:1", "network_mode": "none", "volumes": mounts}
        file = self.cluster.root / "compose.yml"
        file.write_text(json.dumps({"services": {"db": service}, "volumes": volumes}))
        return self.stack(f"deploy -d --resolve-image never -c {file} {options}", code=code)

    def writes(self, volume: str) -> frozenset[int]:
        return self.cluster.ledger.newest[volume]

    def has_copy(self, volume: str, source: str) -> bool:
        [host] = self.cluster.ledger.holders(volume)
        return min(self.writes(source)) in self.cluster.ledger.disks[host].data[volume]


@pytest.fixture
def shop() -> Iterator[Shop]:
    cluster = DataCluster(dict.fromkeys(HOSTS, 0.3))
    with cluster.running():
        made = Shop(cluster)
        made.deploy("shop")
        made.stack("backup run shop_rows")
        yield made
        assert not cluster.errors


def test_volumes_are_paired_by_name_or_by_mount_and_the_rest_is_named(shop: Shop) -> None:
    said = shop.deploy(COPY, files={"name": "all-files"}, new={})
    assert shop.has_copy("pr_files", "all-files")
    assert "volume pr_new gets no data from shop: that stack has no such volume" in said
    assert "volume shop_rows is not copied: pr has no such volume" in said


def test_a_later_deployment_keeps_the_data_and_says_so(shop: Shop) -> None:
    shop.deploy(COPY)
    own = shop.writes("pr_rows")
    placed = shop.cluster.seen["steps prepare exchange"]
    assert "pr keeps its data;" in shop.deploy(COPY)
    assert shop.cluster.seen["steps prepare exchange"] == placed > 0
    assert own <= shop.writes("pr_rows")
    shop.deploy("--preview empty")
    assert "keeps its data, which is not from shop" in shop.deploy(
        "--preview --data-from shop empty"
    )


def test_an_interrupted_fill_must_be_repeated(shop: Shop) -> None:
    def interrupt(*_: object) -> None:
        shop.cluster.on_restored = lambda *_: None
        shop.cluster.loop.call_soon(shop.cluster.lose_leader)
        shop.cluster.loop.call_later(0.5, shop.cluster.elect)

    shop.cluster.on_restored = interrupt  # after the first of the two volumes
    assert "nothing was deployed, as pr lacks data" in shop.deploy(COPY, code=1)
    assert "deploy it with --data-from shop" in shop.deploy("--preview pr", code=1)
    assert shop.cluster.state.service_by_name("pr_db") is None
    shop.deploy(COPY)
    assert shop.has_copy("pr_rows", "shop_rows")
    assert shop.has_copy("pr_files", "all-files")


def test_a_preview_without_services_still_keeps_its_data(shop: Shop) -> None:
    shop.deploy("--preview pr")
    shop.stack("service rm pr_db")
    assert "pr keeps its data" in shop.deploy(COPY)
    assert not shop.cluster.seen["steps prepare exchange"]


def test_a_preview_that_is_removed_during_its_fill_leaves_nothing(shop: Shop) -> None:
    cluster = shop.cluster

    def remove(*_: object) -> None:
        cluster.spawn(cluster.store.update(lambda tx: end_preview(tx, "pr")))

    cluster.on_restored = remove
    assert "was removed" in shop.deploy(COPY, code=1)
    cluster.run_for(20)
    volumes = {name for host in cluster.hosts.values() for name in host.storage.volumes}
    assert volumes == homes_of(cluster.state).keys() == {"shop_rows", "all-files"}
    assert cluster.state.stack_by_name("pr") is None


def test_a_source_without_any_backup_is_refused(shop: Shop) -> None:
    assert "stack nope not found" in shop.deploy("--preview --data-from nope pr", code=1)
    shop.deploy("bare", rows={})
    said = shop.deploy("--preview --data-from bare pr", code=1, rows={})
    assert "stack bare has no backup on a node" in said
    assert "`stack backup run bare_rows`" in said
    assert shop.cluster.state.service_by_name("pr_db") is None


def test_a_dump_needs_a_command_that_reads_it(shop: Shop) -> None:
    state = shop.cluster.state
    [keeper] = [host for host in shop.cluster.hosts.values() if state.node(host.node_id).backups]
    keeper.storage.mark_as_dumps("shop_rows")
    shop.cluster.run_for(1)
    assert "shop_rows is a dump" in shop.deploy(COPY, code=1, rows={})
    shop.deploy(COPY, rows=DUMPED)
    assert shop.has_copy("pr_rows", "shop_rows")


def test_a_volume_that_another_stack_writes_to_is_not_the_sources_to_give(shop: Shop) -> None:
    shop.deploy("staging", files={"external": True, "name": "all-files"})
    said = shop.deploy("--preview --data-from staging pr", code=1, files={})
    assert "stack staging has no backup" in said


def test_a_removed_stacks_volume_is_not_the_sources_to_give(shop: Shop) -> None:
    shop.deploy("staging", files={"external": True, "name": "all-files"})
    shop.stack("rm shop")
    said = shop.deploy("--preview --data-from staging pr", code=1, files={})
    assert "stack staging has no backup" in said


def test_a_volume_that_still_lacks_its_backup_is_refused(shop: Shop) -> None:
    for host in shop.cluster.hosts.values():
        host.delays_volumes = True
    shop.deploy("late", rows=SAVED)
    said = shop.deploy("--preview --data-from late pr", code=1, rows={})
    assert "run `stack backup run late_rows`" in said


def test_an_ordinary_stack_is_never_filled(shop: Shop) -> None:
    assert "--data-from is for previews" in shop.deploy("--data-from shop other", code=2)
    assert shop.cluster.answer("POST", "/stacks/shop/data-from/shop", b"{}", {}).status >= 400
    assert not shop.cluster.seen["steps prepare exchange"]
