"""Managers and a node's registry over real sockets and TLS."""

import asyncio
import base64
import json
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from cluster.commands.images.image_scope import stacks_of_image
from cluster.errors import FailedPrecondition, NotFound, NotLeader, Unavailable
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.node import PullRegistry
from cluster.features.registry.storage import replication
from cluster.features.registry.storage.image_store import UNUSED_FOR_NS, ImageStore
from cluster.features.registry.storage.replication import CHUNK_BYTES, ImageReplication
from cluster.model.ids import NodeId, TokenId
from cluster.model.images.pushed_image import ImageCopies, stored_name
from cluster.model.meta import Meta
from cluster.model.placement import Platform
from cluster.model.token import DeployToken
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import BlobChunk
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.runtime.clock import SystemClock
from cluster.runtime.task_group import TaskGroup
from tests.compat.memory_node import node
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.features.registry.images import digest_of, fill, for_platforms, image
from tools.support.identities import credentials

LAYER = bytes(range(256)) * (CHUNK_BYTES // 100)  # more than two chunks
NOBODY = "127.0.0.1:1"


class Manager:
    """A manager with images, which knows the addresses of all."""

    def __init__(self, name: str, directory: Path, addresses: dict[str, str]) -> None:
        self.name = name
        self.images = ImageStore(directory / name, ManualClock())
        self._addresses = addresses
        self.store = MemoryStore()
        self.leader = ""  # without one, a push waits for all managers
        self.called: list[str] = []
        self.replication = ImageReplication(
            self.images, self.store, self._others, self.connect, lambda: self.leader
        )

    async def push(self, name: str, digest: str) -> ImageCopies:
        try:
            async with TaskGroup() as group:
                return await self.replication.push(name, digest, "ann", group=group)
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None

    def _others(self) -> list[str]:
        return [addr for name, addr in self._addresses.items() if name != self.name]

    def connect(self, addr: str) -> NodeChannel:
        self.called.append(addr)
        return NodeChannel(addr, credentials(self.name, "manager"))


@pytest.fixture
async def managers(tmp_path: Path) -> AsyncIterator[list[Manager]]:
    addresses: dict[str, str] = {}
    async with AsyncExitStack() as stack:
        found = []
        for name in ("m1", "m2", "m3"):
            manager = Manager(name, tmp_path, addresses)
            server = RpcServer(
                credentials(name, "manager"), clock=SystemClock(), leader_addr=lambda: ""
            )
            manager.replication.serve_on(server)
            await stack.enter_async_context(server)
            host, port = await stack.enter_async_context(
                open_multiplexer("127.0.0.1", 0, {}, server.serve_connection)
            )
            addresses[name] = f"{host}:{port}"
            found.append(manager)
        yield found


async def test_a_pushed_image_is_copied_to_all_managers_that_respond(
    managers: list[Manager],
) -> None:
    first, second, third = managers
    digest, blobs = image(LAYER, b"app")
    await fill(first.images, blobs.values())
    await second.images.write(digest_of(LAYER), 0, len(LAYER), LAYER[:1000])  # broken off before
    managers[0]._addresses["m4"] = NOBODY
    copies = await first.push("web", digest)
    assert (copies.managers, copies.copies, copies.pending) == (4, 3, 0)
    for manager in (second, third):
        assert manager.replication.images == (copies.image,)
        assert (await manager.images.blobs_of(digest))[1] == ()


async def test_a_push_waits_only_for_a_majority_and_the_rest_follows(
    managers: list[Manager],
) -> None:
    first, second, third = managers
    first.leader = first._addresses["m1"]
    async with TaskGroup() as group, third.replication._fetching:  # so it cannot respond
        for name in ("web", "worker"):
            digest, blobs = image(name.encode())
            await fill(first.images, blobs.values())
            copies = await first.replication.push(name, digest, "ann", group=group)
            assert (copies.managers, copies.copies) == (3, 2)
        assert await second.images.incomplete() == ()
        assert not first.replication._late[first._addresses["m3"]].done()
    assert len(third.replication.images) == 2
    assert await third.images.incomplete() == ()


async def test_a_push_waits_for_the_leader_until_another_one_leads(managers: list[Manager]) -> None:
    first, second, third = managers
    first.leader = first._addresses["m3"]
    digest, blobs = image(b"app")
    await fill(first.images, blobs.values())
    async with TaskGroup() as group, third.replication._fetching:
        pushing = group.create_task(first.replication.push("web", digest, "ann", group=group))
        while not second.replication.images or await second.images.incomplete():
            await asyncio.sleep(0.01)
        await asyncio.wait([pushing], timeout=0.2)
        assert not pushing.done()
        first.leader = first._addresses["m2"]
        assert (await pushing).copies == 2


async def test_blobs_are_fetched_from_the_manager_that_has_called(managers: list[Manager]) -> None:
    _, second, third = managers
    addresses = third._addresses
    addresses["m1"] = NOBODY
    caller = node(NodeId("m3"), "m3", is_manager=True)
    assert caller.manager_status is not None
    status = replace(caller.manager_status, addr=addresses["m3"])
    await second.store.update(lambda tx: tx.create(replace(caller, manager_status=status)))
    digest, blobs = image(b"app")
    await fill(third.images, blobs.values())
    assert (await third.push("web", digest)).copies == 2
    assert set(second.called) == {addresses["m3"]}


async def test_a_new_manager_that_knows_no_other_at_first_fetches_the_images_soon(
    managers: list[Manager], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication, "FIRST_RETRY_S", 0.01)
    monkeypatch.setattr(replication, "EXCHANGE_INTERVAL_S", 86_400.0)
    first, new, _ = managers
    digest, blobs = image(b"app")
    await fill(first.images, blobs.values())
    await first.images.add("web", digest, "ann")
    answers = iter([[]] * 4)  # as before the cluster's state has arrived
    late = ImageReplication(
        new.images, new.store, lambda: next(answers, new._others()), new.connect, str
    )
    async with asyncio.timeout(120), asyncio.TaskGroup() as group:
        running = group.create_task(late.run())
        while not late.images or await new.images.incomplete():
            await asyncio.sleep(0.01)
        running.cancel()


async def test_an_image_is_removed_from_all_managers(managers: list[Manager]) -> None:
    first, second, _ = managers
    digest, blobs = image(b"app")
    await fill(first.images, blobs.values())
    await first.push("web", digest)
    first.images._clock.advance(1)  # type: ignore[attr-defined]
    removed, _ = await second.replication.remove_unused(-1)
    assert [one.name for one in removed] == ["web:latest"]
    assert first.replication.images == second.replication.images == ()


async def test_a_record_without_stacks_gets_and_keeps_those_of_its_token(
    managers: list[Manager],
) -> None:
    first = managers[0]
    digest, blobs = image(b"app")
    await fill(first.images, blobs.values())
    token = DeployToken(id=TokenId("t"), meta=Meta(), name="ci", digest="", stacks=("shop", "a-*"))
    await first.store.update(lambda tx: tx.create(token))
    await first.images.add("shop-web", digest, "token ci")  # as 0.2.0 has stored it
    [stored] = first.replication.images
    assert stacks_of_image(first.store.view(), stored) == ("a-*", "shop")
    async with asyncio.TaskGroup() as group:
        running = group.create_task(first.replication.run())
        while not first.images.images[0].stacks:
            await asyncio.sleep(0.01)
        running.cancel()
    await first.store.update(lambda tx: tx.delete(token))
    assert [one.stacks for one in first.replication.images] == [("a-*", "shop")]


async def test_unused_images_are_removed_from_a_full_disk(
    managers: list[Manager], tmp_path: Path
) -> None:
    first = managers[0]
    digest, blobs = image(b"app")
    await fill(first.images, blobs.values())
    await first.images.add("web", digest, "", built_for="shop")
    first.images._clock.advance(UNUSED_FOR_NS / 1e9)  # type: ignore[attr-defined]
    (tmp_path / "m1/images.json.tmp").mkdir()  # so nothing can be recorded
    async with asyncio.TaskGroup() as group:
        running = group.create_task(first.replication.run())
        while any((tmp_path / "m1/blobs").iterdir()):
            await asyncio.sleep(0.01)
        running.cancel()


async def test_only_the_leader_removes_unused_images(managers: list[Manager]) -> None:
    first = managers[0]
    digest, blobs = image(b"app")
    await fill(first.images, blobs.values())
    await first.push("web", digest)
    first.store.is_leader = False
    with pytest.raises(NotLeader):
        await first.replication.remove_unused(-1)
    assert [one.name for one in first.replication.images] == ["web:latest"]


async def test_an_incomplete_blob_ends_the_connection(managers: list[Manager]) -> None:
    class Source(BlobSource):
        async def chunks(self, digest: str, offset: int = 0) -> AsyncGenerator[BlobChunk]:
            yield BlobChunk(size=len(LAYER), data=LAYER[:1000])
            raise Unavailable("no manager responds")

    registry = PullRegistry(Source(list, managers[0].connect))
    async with registry.serving(), aiohttp.ClientSession() as session:
        address = registry.name_of(f"web@{digest_of(LAYER)}").partition("/")[0]
        headers = {"Authorization": registry._authorization.decode()}
        url = f"http://{address}/v2/web/blobs/{digest_of(LAYER)}"
        with pytest.raises(aiohttp.ClientError):
            async with session.get(url, headers=headers) as response:
                await response.read()


async def test_a_node_downloads_from_the_next_manager_if_one_fails(managers: list[Manager]) -> None:
    first, second, _ = managers
    await fill(second.images, [LAYER])
    addresses = first._addresses
    source = BlobSource(
        lambda: [NOBODY, addresses["m1"], addresses["m2"]],
        lambda addr: NodeChannel(addr, credentials("w1", "worker")),
    )
    found = [chunk async for chunk in source.chunks(digest_of(LAYER), 5)]
    assert b"".join(one.data for one in found) == LAYER[5:]
    assert {one.size for one in found} == {len(LAYER)}
    with pytest.raises(NotFound):  # a majority does not have it
        await source.manifest(digest_of(b"nowhere"))
    source = BlobSource(lambda: [NOBODY, addresses["m1"]], first.connect)
    with pytest.raises(Unavailable):  # the unreachable manager may have it
        await source.manifest(digest_of(b"nowhere"))


async def test_only_the_engine_can_pull_from_the_registry(managers: list[Manager]) -> None:
    first = managers[0]
    digest, blobs = image(LAYER)
    await fill(first.images, blobs.values())
    registry = PullRegistry(BlobSource(lambda: [first._addresses["m1"]], first.connect))
    assert registry.name_of(f"web:1@{digest}") == ""
    async with registry.serving(), aiohttp.ClientSession() as session:
        name = registry.name_of(f"Registry.example:5000/team/web@{digest}")
        address, _, rest = name.partition("/")
        assert rest == f"registry.example-5000/team/web:latest@{digest}"
        assert not await registry.has(f"web:1@{digest}")  # no push has named it yet
        await first.images.add("web:1", digest, "root")
        assert await registry.has(f"web:1@{digest}")
        assert not await registry.has(f"web:1@{digest_of(b'other')}")

        login = json.loads(base64.urlsafe_b64decode(registry.login))
        assert login["serveraddress"] == address
        right, wrong = (_basic(login["username"], text) for text in (login["password"], "guess"))
        base = f"http://{address}/v2"
        for given in ({}, wrong):
            for path in ("/", f"/web/manifests/{digest}", f"/web/blobs/{digest_of(LAYER)}"):
                async with session.get(base + path, headers=given) as response:
                    assert response.status == 401
                    assert response.headers["WWW-Authenticate"].startswith("Basic")
        async with session.get(f"{base}/web/manifests/{digest}", headers=right) as response:
            assert response.headers["Content-Type"].startswith("application/vnd.oci.image.manifest")
            assert await response.read() == blobs[digest]
        async with session.get(f"{base}/web/blobs/{digest_of(LAYER)}", headers=right) as response:
            assert await response.read() == LAYER
        start = {"Range": "bytes=7-"}
        async with session.get(
            f"{base}/web/blobs/{digest_of(LAYER)}", headers={**right, **start}
        ) as response:
            assert response.status == 206
            assert await response.read() == LAYER[7:]
        async with session.get(f"{base}/web/manifests/latest", headers=right) as response:
            assert response.status == 404
        async with session.post(f"{base}/web/blobs/uploads/", headers=right) as response:
            assert response.status == 405


def _basic(user: str, password: str) -> dict[str, str]:
    pair = base64.b64encode(f"{user}:{password}".encode()).decode()
    return {"Authorization": f"Basic {pair}"}


@pytest.mark.slow
async def test_an_image_goes_only_to_managers_where_all_of_it_fits(
    managers: list[Manager], monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, third = managers

    async def push(name: str, small: Manager) -> ImageCopies:
        monkeypatch.setattr(small.images._files, "limit_bytes", lambda _: 8 << 20)
        digest, blobs = image(*(f"{name}{number}".encode() * (1 << 20) for number in range(2)))
        await fill(first.images, blobs.values())
        return await first.push(name, digest)

    copies = await push("left", third)
    assert (copies.copies, copies.pending, len(copies.refusals)) == (2, 0, 1)
    assert third.images._files.used_bytes() < 10_000
    used = first.images._files.used_bytes()
    with pytest.raises(FailedPrecondition, match=r"of managers must store it; manager .* no space"):
        await push("down", second)
    assert [one.name for one in second.replication.images] == ["left:latest"]
    assert first.images._files.used_bytes() == used


async def test_a_stored_image_is_copied_in_the_platforms_of_its_records(
    managers: list[Manager],
) -> None:
    first, second, _ = managers
    digest, blobs = for_platforms("amd64", "arm64", "s390x")
    await fill(first.images, set(blobs.values()) - {b"s390x"})
    for name in ("amd64", "arm64"):
        only = (Platform(architecture=name, os="linux"),)
        await first.images.add(stored_name("web", digest), digest, f"token {name}", (), only)
        await second.replication._spread()
        assert await second.images.incomplete() == ()
        assert (await second.images.blob(digest_of(name.encode()))).is_complete
