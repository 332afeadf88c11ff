"""Clients ask a volume's node what a delivery of their files would do."""

import hashlib
import zlib

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.volumes.node.comparisons import MOST_MIB, Comparisons
from cluster.model.volumes.volume import NodeVolume
from cluster.store.transaction import Transaction
from stack.engine_api.project_files import Entry, Stored, pack
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import WORKER_ID, MemoryNode
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.features.volumes.token_requests import with_token
from tests.unit.cluster.features.volumes.transfer_lab import Lab, lab  # noqa: F401
from tools.support.builders import make_node


@pytest.fixture
def comparing(lab: Lab) -> Lab:  # noqa: F811
    lab.a.steps.handle(Comparisons(lab.a.steps).action)
    return lab


def body_with(packed: bytes) -> bytes:
    return msgspec.json.encode({"Archive": packed})


async def test_the_node_of_a_volume_compares_it_and_changes_nothing(comparing: Lab) -> None:
    (comparing.a.data() / "file").unlink()
    stored = Stored(hashlib.sha256(b"new").digest(), 3)
    entries = [Entry("conf", "", "directory"), Entry("conf", "a.conf", "file", stored=stored)]
    body = body_with(zlib.compress(pack(entries)))
    comparison = await comparing.control.compare("data", "conf", body)
    assert (comparison.content, comparison.changed) == ("empty", ("a.conf",))
    assert comparing.a.files() == {"_data"}


@pytest.mark.parametrize(
    ("body", "said"),
    [
        (b"{", "Archive: "),
        (body_with(b"not compressed"), "Archive: "),
        (body_with(zlib.compress(b"something else")), "no archive of project files"),
        (body_with(zlib.compress(bytes((MOST_MIB << 20) + 1), 1)), f"more than {MOST_MIB} MiB"),
    ],
    ids=["json", "zlib", "archive", "size"],
)
async def test_an_invalid_or_oversized_archive_is_refused(
    comparing: Lab, body: bytes, said: str
) -> None:
    with pytest.raises(FailedPrecondition, match=said):
        await comparing.control.compare("data", "conf", body)


async def test_the_route_says_why_no_node_can_compare(
    manager: Client, local_node: MemoryNode
) -> None:
    assert local_node.memory is not None
    route = "/stackyard/volumes/shop_dir-a/compare?path=a"
    assert (await manager("POST", route, {}))[0] == 404
    down = replace(make_node(WORKER_ID, state="down"), volumes=(NodeVolume(name="shop_dir-a"),))
    await local_node.memory.update(lambda tx: tx.create(down))
    assert (await manager("POST", route, {}))[0] == 503


async def test_a_token_compares_only_volumes_of_its_stacks(
    manager: Client, local_node: MemoryNode
) -> None:
    def work(tx: Transaction) -> None:
        volume = NodeVolume(name="other_dir-a", labels={NAMESPACE_LABEL: "other"})
        tx.create(replace(make_node(WORKER_ID), volumes=(volume,)))

    assert local_node.memory is not None
    await local_node.memory.update(work)
    token = await with_token(manager)
    assert (await token("POST", "/stackyard/volumes/shop_dir-a/compare", {}))[0] == 404
    for name in ("other_dir-a", "other_dir-missing"):
        assert (await token("POST", f"/stackyard/volumes/{name}/compare", {}))[0] == 403
