"""A large path goes from a real disk through a manager's API and storage to a node's reader."""

import asyncio
import base64
import hashlib
import json
import random
import re
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import FailedPrecondition, InvalidArgument, Unavailable
from cluster.executor.mounts import large_paths
from cluster.executor.mounts.large_paths import OpenedFiles, opened_files
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.storage.blob_files import BlobFiles
from cluster.features.registry.storage.image_store import UNUSED_FOR_NS, ImageStore
from cluster.features.registry.storage.replication import ImageReplication
from cluster.rpc.channel import NodeChannel
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.runtime.clock import SystemClock
from cluster.runtime.task_group import TaskGroup
from stack.engine.client import EngineClient
from stack.engine.endpoint import find_endpoint
from stack.engine_api.packs import PACK_BYTES
from stack.engine_api.project_files import (
    ARCHIVE_LABEL,
    Archive,
    Entry,
    Overwrite,
    unpack_archive,
)
from stack.errors import StackError
from stack.features.registry import packs
from stack.features.registry.blob_sender import BlobSender
from stack.features.registry.packs import blobs_of, send_packs
from stack.project_files import packing
from stack.project_files.content import LARGE, Packed
from stack.project_files.disk import ProjectDisk
from tests.compat.memory_node import counting_ids
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.support.remote_engine import Containers, RemoteAccessNode
from tests.support.round_trips import RoundTrips
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.cluster.features.registry.registry_client import no_line
from tools.support.identities import credentials

NOBODY = "127.0.0.1:1"
PASSWORD = b"PASSWORD=correct horse battery staple"


def packed(
    stack: str,
    local: str,
    entries: tuple[Entry, ...],
    parts: tuple[str, ...] = (),
    overwrite: Overwrite | None = None,
) -> Packed:
    archive = Archive(entries=entries, parts=parts, overwrite=overwrite)
    return ProjectDisk(local, "").packed(stack, local, archive)


class Site:
    """A project with ./app, a manager, and a node that notes which blobs it fetches."""

    api: HeaderClient

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.app = directory / "shop/app"
        self.clock = ManualClock()
        self.manager = RemoteAccessNode()
        self.manager.images_dir = directory / "images"
        self.manager.images_clock = self.clock
        self.opened = AsyncExitStack()
        self.addresses: list[str] = []
        self.fetched: list[str] = []
        self.token = ""
        self.app.mkdir(parents=True)
        for number in range(400):
            (self.app / f"{number}.py").write_text(f"print({number})")
        (self.app / ".env").write_bytes(PASSWORD)
        (self.app / "empty").touch()
        (self.app / "copy.py").write_text("print(7)")
        (self.app / "link").symlink_to("1.py")
        (self.app / "2.model").write_bytes(random.Random(1).randbytes(PACK_BYTES + 1000))

    async def serve(self, images: ImageReplication) -> str:
        server = RpcServer(credentials("m1", "manager"), clock=SystemClock(), leader_addr=str)
        images.serve_on(server)
        await self.opened.enter_async_context(server)
        host, port = await self.opened.enter_async_context(
            open_multiplexer("127.0.0.1", 0, {}, server.serve_connection)
        )
        return f"{host}:{port}"

    def entries(self, app: Path | None = None) -> tuple[Entry, ...]:
        app = app or self.app
        return ProjectDisk(str(app.parent), "").read(str(app), (), LARGE).entries

    def pack(self, stack: str = "shop") -> Packed:
        return packed(stack, str(self.app), self.entries())

    def client(self) -> EngineClient:
        socket = f"unix://{self.directory}/stackd.sock"
        return EngineClient(find_endpoint(socket, {"STACK_TOKEN": self.token}))

    async def has(self, path: Packed) -> bool:
        with self.client() as client:
            return bool(await asyncio.to_thread(blobs_of, client, path.labels.values()))

    async def send(self, path: Packed, stack: str = "shop") -> list[str]:
        said: list[str] = []
        with self.client() as client:
            await asyncio.to_thread(send_packs, client, stack, [path], said.append)
        return said

    async def blob(self, digest: str, most_bytes: int) -> bytes:
        self.fetched.append(digest)
        source = BlobSource(
            lambda: self.addresses, lambda addr: NodeChannel(addr, credentials("w1", "worker"))
        )
        return await source.blob(digest, most_bytes)

    async def received(self, path: Packed) -> dict[str, bytes]:
        async with opened_files(unpack_archive(path.archive), self) as files:
            names = [one.path for one in files.archive.entries if one.kind == "file"]
            return await asyncio.to_thread(contents, files, names)

    def local(self) -> dict[str, bytes]:
        return {one.name: one.read_bytes() for one in self.app.iterdir() if not one.is_symlink()}

    def blobs(self) -> set[Path]:
        return {
            one for one in (self.directory / "images/blobs").iterdir() if one.suffix != ".granted"
        }


def contents(files: OpenedFiles, names: list[str]) -> dict[str, bytes]:
    entries = {one.path: one for one in files.archive.entries}
    return {name: files.open(entries[name]).read() for name in names}


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    made = Site(tmp_path)
    async with (
        cluster_client(HeaderClient, made.manager, made.clock, tmp_path) as made.api,
        made.opened,
    ):
        assert made.manager.memory is not None
        requests = NodeRequests(made.manager.memory, no_line, counting_ids())
        made.manager.reached = Containers(requests, made.manager)
        request = {"Name": "ci", "Stacks": ["shop"]}
        made.token = (await made.api("POST", "/stackyard/tokens/create", request))[1]["Token"]
        made.addresses.append(await made.serve(made.manager.images()))
        yield made


async def test_what_a_token_sends_arrives_whole_and_lies_nowhere_in_clear(site: Site) -> None:
    order = Overwrite(paths=("1.py",), id="once", until=5)
    mount_point = Entry("app", "inner", "file")
    path = packed("shop", str(site.app), (*site.entries(), mount_point), ("src",), order)
    assert await site.send(path) == ["Sending 4.03 MB of ./app to the managers"]
    assert await site.received(path) == site.local() | {"inner": b""}
    async with opened_files(unpack_archive(path.archive), site) as files:
        assert (files.archive.parts, files.archive.overwrite) == (("src",), order)
    stored = b"".join(one.read_bytes() for one in site.blobs())
    for clear in (PASSWORD, b".env", hashlib.sha256(PASSWORD).digest(), b"print("):
        assert clear not in stored
    assert len(path.archive) < 200


async def test_a_single_large_file_can_be_a_path(site: Site) -> None:
    file = site.app / "2.model"
    path = packed("shop", str(file), site.entries(file))
    await site.send(path)
    assert await site.received(path) == {"": file.read_bytes()}


@pytest.mark.slow
async def test_a_small_edit_sends_one_pack_and_the_earlier_state_stays_readable(site: Site) -> None:
    first, files = site.pack(), site.local()
    await site.send(first)
    assert await site.send(site.pack()) == []
    before = site.blobs()
    (site.app / "17.py").write_text("print('a longer line')")
    await site.send(edited := site.pack())
    assert len(site.blobs() - before) == len(["pack", "listing", "manifest"])
    assert sum(one.stat().st_size for one in site.blobs() - before) < 50_000
    assert await site.received(edited) == site.local()
    assert await site.received(first) == files


async def test_all_blobs_are_asked_for_in_one_round_trip_and_sent_in_another(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = site.app / "2.model"
    paths = [site.pack(), packed("shop", str(file), site.entries(file))]
    round_trips = RoundTrips(monkeypatch)
    with site.client() as client:
        await asyncio.to_thread(send_packs, client, "shop", paths, lambda _: None)
    methods = [{line.split()[0] for line in trip} for trip in round_trips.taken()]
    assert methods == [{"GET"}, {"POST"}]
    assert await site.received(paths[0]) == site.local()


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_an_edit_asks_for_no_blob_unless_one_of_the_running_manifest_is_lost(
    site: Site, monkeypatch: pytest.MonkeyPatch, *, is_damaged: bool
) -> None:
    token, site.token = site.token, ""
    monkeypatch.setattr(packs, "_BATCH_BYTES", PACK_BYTES + 100)
    await site.send(first := site.pack())
    if is_damaged:
        max(site.blobs(), key=lambda one: one.stat().st_size).unlink()
    (site.app / "17.py").write_text("print(71)")
    site.token = token
    with site.client() as client:
        [stored] = (await asyncio.to_thread(blobs_of, client, first.labels.values())).values()
        round_trips = RoundTrips(monkeypatch)
        await asyncio.to_thread(send_packs, client, "shop", [edited := site.pack()], stored=stored)
    sent, *repairs = round_trips.taken()
    assert [line.split()[0] for line in sent] == ["POST"] * len(
        ["pack", "list", "manifest", "name"]
    )
    assert bool(repairs) == is_damaged
    assert await site.received(edited) == site.local()


async def test_many_questions_after_a_long_body_are_all_answered(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    def ask(client: EngineClient) -> None:
        client.timeout_s = 10
        client.push_blob(digests[0], 0, 1 << 20, bytes(500_000), "")
        BlobSender(client, print).lacking(digests)

    digests = [f"sha256:{number:064x}" for number in range(40)]
    round_trips = RoundTrips(monkeypatch)
    with site.client() as client:
        await asyncio.to_thread(ask, client)
        client._may_be_older = True  # whose server would stop answering
        await asyncio.to_thread(ask, client)
    assert [len(trip) for trip in round_trips.taken() if len(trip) > 1] == [40, 30, 10]


async def test_an_edit_sends_only_a_part_of_a_long_listing(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert packing._RARE_DIGEST.match(msgspec.msgpack.encode(bytes(32)))
    monkeypatch.setattr(packing, "_RARE_DIGEST", re.compile(rb"\xc4\x20[\x00-\x07]"))
    monkeypatch.setattr(packing, "_MIN_PART_BYTES", 100)
    await site.send(first := site.pack())
    (site.app / "17.py").write_text("print(71)")
    await site.send(edited := site.pack())
    listing = [blob for blob in edited.blobs[1:-1] if not blob.pieces]
    new = [blob for blob in listing if blob not in first.blobs]
    assert len(new) <= len(["sizes", "entry", "packs"]) < len(listing)
    assert await site.received(edited) == site.local()


async def test_a_node_fetches_only_the_packs_that_it_reads_and_each_once(site: Site) -> None:
    await site.send(path := site.pack())
    async with opened_files(unpack_archive(path.archive), site) as files:
        await asyncio.to_thread(contents, files, ["17.py", "empty"])
    assert len(site.fetched) == len(["listing", "pack"])
    site.fetched.clear()
    await site.received(path)
    assert len(site.fetched) == len(set(site.fetched))


async def test_every_checkout_gives_the_same_bytes_and_no_other_stack_does(site: Site) -> None:
    clone = Path(shutil.copytree(site.app, site.directory / "clone/app", symlinks=True))
    own = site.pack()
    assert packed("shop", str(clone), site.entries(clone)).archive == own.archive
    others = {one.digest for one in site.pack("blog").blobs}
    assert [one.content for one in own.blobs if one.digest in others] == [b"{}"]


async def test_a_file_that_changes_meanwhile_ends_the_command(site: Site) -> None:
    entries, path = site.entries(), site.pack()
    (site.app / "3.py").write_text("print(4)")
    with pytest.raises(StackError, match=r"^\./app/3.py has changed while it was read: run"):
        packed("shop", str(site.app), entries)
    with pytest.raises(StackError, match=r"^\./app has changed while it was read"):
        await site.send(path)
    (site.app / "3.py").unlink()
    with pytest.raises(StackError, match="has changed while it was read"):
        await site.send(path)
    assert not site.manager.images().images


@pytest.mark.slow
async def test_packs_stay_while_a_secret_names_them_and_go_an_hour_later(site: Site) -> None:
    await site.send(path := site.pack())
    labels = {ARCHIVE_LABEL: json.dumps(["app"]), **path.labels}
    secret = {"Name": "files", "Labels": labels, "Data": base64.b64encode(path.archive).decode()}
    assert (await site.api("POST", "/secrets/create", secret))[0] == 201
    site.clock.advance(30 * 24 * 3600)
    await site.api("POST", "/stackyard/images/prune")
    assert await site.received(path) == site.local()
    await site.send(path)
    await site.api("DELETE", "/secrets/files")
    assert await site.manager.images().remove_unused(UNUSED_FOR_NS) == ((), 0)
    site.clock.advance(3600)
    await site.manager.images().remove_unused(UNUSED_FOR_NS)
    assert not site.blobs()
    assert not await site.has(path)
    with pytest.raises(FailedPrecondition, match="deploy the project again, which sends them"):
        await site.received(path)
    site.clock.advance(1)
    await site.send(path)
    assert await site.has(path)
    assert await site.received(path) == site.local()


async def test_packs_are_not_shown_as_images(site: Site) -> None:
    await site.send(site.pack(), "My_.shop-")
    assert (await site.api("GET", "/stackyard/images"))[1] == []
    [listed] = (await site.api("GET", "/stackyard/images?all=1"))[1]
    assert listed["Name"].startswith("project-files.invalid/my-shop:stored-")
    site.clock.advance(600)
    _, pruned = await site.api("POST", "/stackyard/images/prune")
    assert (pruned["Removed"], pruned["FreedBytes"]) == ([], listed["Size"])
    assert [one["Action"] for one in (await site.api("GET", "/stackyard/audit"))[1]] == [
        "token create"
    ]


async def test_a_token_stays_within_its_quota(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BlobFiles, "limit_bytes", lambda *_: 5_000_000)
    with pytest.raises(StackError, match=r"^\./app cannot be stored on the managers: deploy token"):
        await site.send(site.pack())
    site.token = ""
    await site.send(site.pack())


async def test_a_damaged_copy_is_passed_over(site: Site) -> None:
    await site.send(path := site.pack())
    copy = Path(shutil.copytree(site.directory / "images", site.directory / "second"))
    largest = max(site.blobs(), key=lambda one: one.stat().st_size)
    largest.write_bytes(bytes(largest.stat().st_size))
    second = ImageReplication(ImageStore(copy, site.clock), MemoryStore(), tuple, NodeChannel, str)
    site.addresses.append(await site.serve(second))
    assert await site.received(path) == site.local()


async def test_a_wrong_key_opens_nothing(site: Site) -> None:
    await site.send(path := site.pack())
    named = bytearray(unpack_archive(path.archive).packs)
    named[-8] ^= 1
    for listing in (bytes(named), b"no packs"):
        with pytest.raises(InvalidArgument, match="damaged"):
            async with opened_files(Archive(packs=listing), site):
                pass


async def test_a_node_waits_for_the_managers_but_not_for_ever(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.send(path := site.pack())
    [address] = site.addresses
    site.addresses = [NOBODY]
    async with TaskGroup() as group:
        reading = group.create_task(site.received(path))
        while len(site.fetched) < 2:
            await asyncio.sleep(0.05)
        site.addresses = [address]
    assert reading.result() == site.local()
    monkeypatch.setattr(large_paths, "RETRY_FOR_S", 0)
    site.addresses = [NOBODY]
    with pytest.raises(Unavailable):
        await site.received(path)


async def test_an_abort_ends_a_thread_that_waits_for_the_managers(site: Site) -> None:
    await site.send(path := site.pack())
    async with opened_files(unpack_archive(path.archive), site) as files:
        site.addresses = [NOBODY]
        reading = asyncio.get_running_loop().run_in_executor(None, contents, files, ["1.py"])
        while len(site.fetched) < 2:
            await asyncio.sleep(0.05)
        files.abort()
        with pytest.raises(Unavailable, match="no longer being fetched"):
            await asyncio.wait_for(reading, 5)


async def test_an_archive_with_its_own_files_needs_no_manager() -> None:
    entry = Entry("a", "", "file", b"text")
    async with opened_files(Archive(entries=(entry,)), None) as files:
        assert files.open(replace(entry, path="renamed")).read() == b"text"
