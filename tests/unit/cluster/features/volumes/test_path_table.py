"""The table of a project's paths: who may write what, and what the leader keeps of it."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.features.volumes import path_table
from cluster.features.volumes.leader.left_directories import LeftDirectories
from cluster.features.volumes.path_table import store_records, table_of
from cluster.model.ids import NodeId
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from stack.engine_api.path_records import MOST_RECORDS, PathRecord
from tests.compat.memory_node import MANAGER_ID, MemoryNode
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.features.volumes.token_requests import with_token
from tools.support.builders import counting_ids, make_cluster, make_node

ROUTE = "/stackyard/project-paths"
DATA = {"Path": "data", "Kind": "volume", "Volume": "shop_dir-data", "Mounts": ["db:/data"]}
BIND = {"Path": "etc", "Kind": "bind", "Directory": "/etc", "NodeID": MANAGER_ID}
TAKEN = PathRecord(path="data", kind="volume", volume="v", directory="/srv/data", node_id="a")
NOW = Timestamp(7)


async def table(call: Any) -> Any:
    return (await call("GET", "/stackyard/volumes"))[1]["ProjectPaths"]


async def test_records_are_stored_listed_and_audited_once(
    manager: Client, local_node: MemoryNode
) -> None:
    assert local_node.memory is not None
    assert await manager("PUT", f"{ROUTE}/shop", {"Paths": [DATA]}) == (200, {})
    revision = local_node.memory.view().revision
    assert await manager("PUT", f"{ROUTE}/shop", {"Paths": [DATA]}) == (200, {})
    assert local_node.memory.view().revision == revision
    assert await table(manager) == {"shop": [DATA]}
    entries = (await manager("GET", "/stackyard/audit"))[1]
    written = [one for one in entries if one["Action"] == "stack deploy"]
    assert [one["Changes"][0]["Name"] for one in written] == ["shop"]
    await manager("PUT", f"{ROUTE}/shop", {"Paths": []})
    assert await table(manager) == {}


async def test_the_client_of_0_7_0_is_told_to_write_archives_of_format_2(manager: Client) -> None:
    assert (await manager("GET", "/stackyard/volumes"))[1]["ArchiveFormat"] == 2


@pytest.mark.parametrize(
    ("stack", "records", "said"),
    [
        ("-shop", [DATA], "invalid stack name"),
        ("shop", [DATA, DATA], "Paths[1].Path: 'data' has two records"),
        ("shop", [{**DATA, "Path": "/data"}], "not a relative path"),
        ("shop", [{**DATA, "Volume": ""}], "Paths[0].Volume"),
        ("shop", [{**DATA, "Kind": "other"}], "Paths[0].Kind"),
        ("shop", [{**BIND, "Directory": "/a/../b"}], "not a plain absolute path"),
        ("shop", [{**DATA, "Mounts": ["x" * 5000]}], "more than 4096 characters"),
        ("shop", [{**DATA, "Mounts": ["x" * 4000] * 200}], "more than 512 KiB"),
        ("shop", [{**DATA, "Path": str(n)} for n in range(MOST_RECORDS + 1)], "limit is 2000"),
    ],
)
async def test_invalid_and_oversized_records_are_refused(
    manager: Client, stack: str, records: list[object], said: str
) -> None:
    status, answer = await manager("PUT", f"{ROUTE}/{stack}", {"Paths": records})
    assert status == 400
    assert said in answer["message"]


async def test_a_token_reads_and_writes_only_the_records_of_its_stacks(manager: Client) -> None:
    other = {**DATA, "Volume": "other_dir-data"}
    await manager("PUT", f"{ROUTE}/other", {"Paths": [other]})
    token = await with_token(manager)
    assert (await token("PUT", f"{ROUTE}/shop", {"Paths": [DATA]}))[0] == 200
    assert (await token("PUT", f"{ROUTE}/other", {"Paths": []}))[0] == 403
    assert (await token("PUT", f"{ROUTE}/shop", {"Paths": [other]}))[0] == 403
    assert await table(token) == {"shop": [DATA]}
    assert await table(manager) == {"other": [other], "shop": [DATA]}


async def test_a_token_without_host_binds_keeps_directories_and_adds_none(manager: Client) -> None:
    token = await with_token(manager)
    status, answer = await token("PUT", f"{ROUTE}/shop", {"Paths": [BIND]})
    assert status == 403
    assert "--allow host-binds" in answer["message"]
    await manager("PUT", f"{ROUTE}/shop", {"Paths": [BIND]})
    files = {"Path": "keys", "Kind": "files"}
    records = [BIND, {**files, "Directory": "/root/.ssh", "NodeID": MANAGER_ID}]
    assert (await token("PUT", f"{ROUTE}/shop", {"Paths": records}))[0] == 200
    assert await table(manager) == {"shop": [BIND, files]}


async def test_the_records_of_all_stacks_of_a_token_have_a_quota(manager: Client) -> None:
    token = await with_token(manager)
    large = {"Paths": [{"Path": "a", "Kind": "files", "Mounts": ["x" * 4000] * 100}]}
    assert (await token("PUT", f"{ROUTE}/shop1", large))[0] == 200
    status, answer = await token("PUT", f"{ROUTE}/shop2", large)
    assert status == 403
    assert "512 KiB of records of paths" in answer["message"]


def cluster_with(record: PathRecord, home: str | None, **directories: str) -> MemoryStore:
    """Return a cluster whose nodes have volume v, each in a directory or, with "", in none."""
    homes = {"v": VolumeHome(node_id=NodeId(home), node_name=home)} if home else {}
    cluster = replace(make_cluster(), volume_homes=homes, project_paths={"shop": (record,)})
    nodes = [
        replace(make_node(name), volumes=(NodeVolume(name="v", directory=directory),))
        for name, directory in directories.items()
    ]
    return MemoryStore(cluster, *nodes)


@pytest.mark.parametrize(
    ("home", "directories", "changes"),
    [
        pytest.param("a", {"a": "/srv/data"}, {}, id="in place"),
        pytest.param("a", {}, {}, id="node removed"),
        pytest.param("b", {"a": "/srv/data", "b": ""}, {"left_at": NOW}, id="moved"),
        pytest.param("b", {"a": "/srv/data"}, {"left_at": NOW}, id="failed over"),
        pytest.param("a", {"a": ""}, {"left_at": NOW}, id="loaded"),
        pytest.param("c", {"c": "/srv/data"}, {"node_id": "c"}, id="host joined anew"),
        pytest.param(None, {}, {"directory": "", "node_id": ""}, id="volume removed"),
    ],
)
async def test_a_record_follows_the_data_of_its_directory(
    home: str | None, directories: dict[str, str], changes: dict[str, Any]
) -> None:
    store = cluster_with(TAKEN, home, **directories)
    plan = LeftDirectories().reconcile(store.view(), "", NOW, counting_ids("x"))
    await store.update(lambda tx: tx.carry_out(plan))
    assert table_of(store.view()) == {"shop": (replace(TAKEN, **changes),)}
    later = LeftDirectories().reconcile(store.view(), "", Timestamp(99), counting_ids("x"))
    assert not later.update


async def test_a_client_cannot_change_when_the_data_has_left() -> None:
    left = replace(TAKEN, left_at=5)
    store = cluster_with(left, "b", a="/srv/data", b="")
    for claimed in (0, 9):
        records = [replace(TAKEN, left_at=claimed)]
        assert not await store.update(lambda tx, new=records: store_records(tx, "shop", new))
    assert table_of(store.view()) == {"shop": (left,)}


async def test_only_the_oldest_removed_stacks_without_data_are_forgotten() -> None:
    store = cluster_with(TAKEN, "a", a="/srv/data")
    names = [f"s{number}" for number in range(path_table.KEPT_REMOVED_STACKS + 3)]
    for name in names:
        records = [PathRecord(path="conf", kind="files")]
        await store.update(lambda tx, n=name, new=records: store_records(tx, n, new))
    assert list(table_of(store.view())) == ["shop", *names[2:]]
