"""Both ends of the relay with the real restic, and what a worker can do with what it is given."""

import asyncio
import contextlib
import hashlib
import json
import os
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import pytest
from msgspec.structs import replace
from yarl import URL

from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups.leader.relay import SCRATCH, relay
from cluster.features.backups.leader.repository_files import open_files
from cluster.features.backups.node.relay import Head, receive_body, relayed, send_message
from cluster.features.backups.node.restic import Restic
from cluster.features.backups.steps import CheckRestic
from cluster.features.volumes.node.files import digest
from cluster.features.volumes.node.handlers import Received
from cluster.features.volumes.node.programs import Send
from cluster.model.ids import NodeId
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot
from cluster.rpc.bounded_stream import BoundedStream
from cluster.rpc.messages import ResponsePart
from cluster.rpc.running_request import RunningRequest
from cluster.runtime.task_group import run_beside
from tests.integration.restic_places import (
    PASSWORD,
    bucket,
    data,
    restic_on_path,
    small_disk,
    snapshot,
)
from tests.support.restic_keys import create_repository, encrypted
from tools.support.free_port import free_port
from tools.support.ssh_server import ssh_server

__all__ = ["bucket", "data", "restic_on_path", "small_disk"]

Worker = Callable[[Received, Send], Awaitable[object]]
FOR_NODES = "the password for nodes"
PACK = b"x" * 100
ANY_ADDRESS = "0.0.0.0"  # it means this host, but restic does not exempt it from proxies


class Site:
    """The repository of a volume, whose files are in `top`, and a leader that relays it."""

    def __init__(self, there: Destination, top: Path, tmp_path: Path) -> None:
        self.there, self.top = there.repository("a"), top / "volumes/a"
        self.state = tmp_path / "state"
        self.restic = Restic(self.there, self.state)
        create_repository(self.top, PASSWORD, FOR_NODES)

    async def serve(self, worker: Worker, new: OffsiteSnapshot | None) -> None:
        request = RunningRequest("r", NodeId("n"), "w1", CheckRestic())
        parts = BoundedStream[ResponsePart](2)

        async def work() -> None:
            try:
                received = (part.data async for part in request.sending)
                await worker(received, lambda data: parts.put(ResponsePart(data=data)))
            except ClusterError as error:
                await parts.put(ResponsePart(error=str(error)))
            await parts.put(ResponsePart(is_end=True))

        await run_beside(
            relay(request, self.there, new, self.state), work(), request.receive(parts)
        )

    async def run(
        self, use: Callable[[Restic], Awaitable[None]], new: OffsiteSnapshot | None
    ) -> None:
        async def worker(received: Received, send: Send) -> None:
            async with relayed(received, send) as address:
                given = Destination(url="/not/mounted", password=FOR_NODES)
                await use(Restic(given, self.state / "worker", address))

        await self.serve(worker, new)

    async def save(self, directory: Path, new: OffsiteSnapshot) -> None:
        await self.run(lambda restic: restic.save(directory, new), new)

    async def check_restore(self, saved: OffsiteSnapshot, directory: Path) -> None:
        (back := self.state / "back").mkdir()
        await self.run(lambda restic: restic.fetch(saved, back), None)
        assert digest(back) == digest(directory)
        assert (back / "below/large").read_bytes() == (directory / "below/large").read_bytes()

    def files(self) -> dict[Path, bytes]:
        return {one: one.read_bytes() for one in self.top.rglob("*") if one.is_file()}

    def forged(self, kind: str, content: object) -> tuple[str, bytes]:
        return named(kind, encrypted(self.top, FOR_NODES, json.dumps(content).encode()))

    def index(self, *blobs: str, **more: object) -> tuple[str, bytes]:
        listed = [{"id": one, "type": "data", "offset": 0, "length": 40} for one in blobs]
        pack = {"id": hashlib.sha256(PACK).hexdigest(), "blobs": listed}
        return self.forged("index", {"packs": [pack], **more})

    async def snapshot(self, **changes: Any) -> tuple[str, bytes]:
        """Return a file for `snapshot(1)`."""
        first = json.loads(await self.restic.inspect("snapshots", "--json"))[0]
        return self.forged("snapshots", {**first, "time": "2023-11-14T22:13:21Z", **changes})


def named(kind: str, content: bytes) -> tuple[str, bytes]:
    return f"{kind}/{hashlib.sha256(content).hexdigest()}", content


def sending(*messages: tuple[str, bytes]) -> Worker:
    async def worker(received: Received, send: Send) -> None:
        for path, body in messages:
            await send_message(send, path, body)
            await receive_body(received, msgspec.msgpack.decode(await anext(received), type=Head))

    return worker


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    kind, top = getattr(request, "param", "directory"), tmp_path / "there"
    if kind.startswith("full"):
        top = request.getfixturevalue("small_disk")
    if kind == "s3":
        there = request.getfixturevalue("bucket")[0]
        yield Site(replace(there, url=f"{there.url}/a+b=c"), tmp_path / "s3/bucket/a+b=c", tmp_path)
    elif kind.endswith("sftp"):
        with ssh_server(tmp_path / "ssh", {"UNUSED": "1"}) as server:
            files = {"SSH_KEY": "key", "SSH_KNOWN_HOSTS": "known_hosts"}
            given = {name: (tmp_path / "ssh" / file).read_text() for name, file in files.items()}
            url = f"{server.replace('ssh:', 'sftp:')}/{top}"
            yield Site(Destination(url=url, password=PASSWORD, credentials=given), top, tmp_path)
    else:
        yield Site(Destination(url=str(top), password=PASSWORD), top, tmp_path)


@pytest.mark.parametrize("site", ["directory", "sftp", "s3"], indirect=True)
async def test_a_worker_saves_and_restores_without_credentials(site: Site, data: Path) -> None:
    await site.save(data, snapshot(0))
    (data / "more").write_text("a change")
    for second in (1, 2):
        await site.save(data, snapshot(second))
    assert sum(map(len, site.files().values())) < 3_100_000, "only changes are sent"
    await site.restic.forget((await site.restic.snapshots())[:-1], prunes=True)
    [saved] = await site.restic.snapshots()
    await site.check_restore(saved, data)
    await site.restic.inspect("check", "--read-data")
    assert not list((site.state / SCRATCH).iterdir())


@pytest.mark.parametrize("bucket", [ANY_ADDRESS], indirect=True)
async def test_a_bucket_is_reached_through_its_proxy(bucket, data: Path, tmp_path: Path) -> None:
    there, _ = bucket
    bucket_port = URL(there.url.removeprefix("s3:")).port

    async def copy(reader, writer):
        while chunk := await reader.read(1 << 16):
            writer.write(chunk)

    async def tunnel(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            if b"Basic bWU6aHVzaA==" not in await reader.readuntil(b"\r\n\r\n"):  # me:hush
                writer.write(b"HTTP/1.1 407 Login Required\r\n\r\n")
                return
            from_bucket, to_bucket = await asyncio.open_connection("127.0.0.1", bucket_port)
            with contextlib.closing(to_bucket):
                writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
                await run_beside(copy(reader, to_bucket), copy(from_bucket, writer))

    async with await asyncio.start_server(tunnel, "127.0.0.1") as proxy:
        address = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        url = f"s3:https://{ANY_ADDRESS}:{free_port()}/bucket"  # nothing listens there

        def behind(login):
            given = {**there.credentials, "PROXY": f"http://{login}@{address}"}
            return replace(there, url=url, credentials=given)

        site = Site(behind("me:hush"), tmp_path / "s3/bucket", tmp_path)
        await site.save(data, snapshot(0))  # as a worker does
        assert len(await site.restic.snapshots()) == 1  # as a manager does

        site.there = behind("me:mistyped").repository("a")
        with pytest.raises(FailedPrecondition, match="407") as refused:
            await site.save(data, snapshot(1))
        assert "mistyped" not in str(refused.value)


async def test_the_leader_refuses_all_that_could_harm_a_snapshot(site: Site, data: Path) -> None:
    await site.restic.save(data, snapshot(0))
    before, pack = site.files(), named("data", PACK)
    blob = (await site.restic.blobs()).decode().partition("data ")[2][:64]
    [index], old_pack = site.top.glob("index/*"), next(site.top.glob("data/*/*"))
    outside = ("../../cluster/config", "../b/config", "data/../../b/config", "/config", "config\n")
    lies: dict[str, Any] = {"time": "2033-01-01T00:00:00Z", "hostname": "other", "paths": ["/"]}
    lies["tags"] = ["line=1", "cluster=", "line=9"]
    refused = {
        "it sends": [
            *((path, b"") for path in outside),
            *(named(kind, b"junk") for kind in ("keys", "locks")),
            ("config", b"junk"),
            named("snapshots", bytes(3000)),
        ],
        "not named after": [
            (f"data/{old_pack.name}", before[old_pack][:9]),
            (f"index/{index.name}", b"junk"),
        ],
        "restic cannot read": [named("index", PACK), named("snapshots", PACK), site.index("no ID")],
        "has already": [site.index(blob)],
        "does not list the data": [site.index(), site.index("a" * 64, "b" * 64)],
        "that was ordered": [await site.snapshot(**{one: lies[one]}) for one in lies],
        "no snapshot": [(f"data/{old_pack.name}", b"")],
    }
    for reason, messages in refused.items():
        for message in messages:
            with pytest.raises(FailedPrecondition, match=f"w1 was refused: .*{reason}"):
                await site.serve(sending(pack, message), snapshot(1))
    for head in (b"junk", msgspec.msgpack.encode(Head(pack[0], 1 << 40))):
        with pytest.raises(FailedPrecondition, match="w1 was refused"):
            await site.serve(lambda _, send, head=head: send(head), snapshot(1))
    with pytest.raises(FailedPrecondition, match="w1 was refused"):
        await site.serve(sending(named("data", b"during a restore")), None)
    assert {path: one for path, one in site.files().items() if one != PACK} == before

    many = [await site.snapshot(username=name) for name in "abc"]
    await site.serve(
        sending(pack, site.index("a" * 64, supersedes=[index.name]), *many), snapshot(1)
    )
    await site.restic.forget((await site.restic.snapshots())[:-2], prunes=True)
    saved, _ = await site.restic.snapshots()
    assert saved.at == snapshot(0).at
    await site.check_restore(saved, data)


async def test_a_step_that_fails_leaves_no_snapshot(site: Site, data: Path) -> None:
    async def fail(restic: Restic) -> None:
        await restic.save(data, snapshot(0))
        raise Unavailable("try again")

    with pytest.raises(FailedPrecondition, match="try again"):
        await site.run(fail, snapshot(0))
    assert not await site.restic.snapshots()


async def test_the_address_needs_its_password_and_ends_with_the_step(site: Site) -> None:
    urls = list[URL]()

    async def status(verb: str, url: URL) -> int:
        async with aiohttp.request(verb, url) as response:
            return response.status

    async def worker(received: Received, send: Send) -> None:
        async with relayed(received, send) as address:
            urls.append(URL(address.removeprefix("rest:")) / "config")
            assert await status("GET", urls[0].with_password("another")) == 401
            assert await status("DELETE", urls[0]) == 403
            assert await status("GET", urls[0]) == 200

    await site.serve(worker, None)
    with pytest.raises(aiohttp.ClientConnectionError):
        await status("GET", urls[0])


@pytest.mark.parametrize("site", ["full directory", "full sftp"], indirect=True)
async def test_a_full_destination_is_left_with_no_partial_file(site: Site, data: Path) -> None:
    with pytest.raises(FailedPrecondition, match=r"No space left|sftp has failed: write"):
        await site.save(data, snapshot(0))
    (data / "below/large").unlink()
    await site.save(data, snapshot(1))
    for file in site.top.glob(f"data/*/{'?' * 64}"):
        assert hashlib.sha256(file.read_bytes()).hexdigest() == file.name


async def test_a_link_in_the_destination_leads_nowhere(site: Site, tmp_path: Path) -> None:
    (tmp_path / "outside").write_text("of the manager")
    (site.top / "keys" / ("a" * 64)).symlink_to(tmp_path / "outside")
    with pytest.raises(FailedPrecondition, match="symbolic links"):
        await site.serve(sending((f"keys/{'a' * 64}", b"")), None)


@pytest.mark.parametrize("site", ["s3"], indirect=True)
async def test_a_bucket_is_listed_beyond_its_first_page(site: Site, tmp_path: Path) -> None:
    (site.top / "index").mkdir()
    sizes = {os.urandom(32).hex(): 1 for _ in range(1001)}
    for name in sizes:
        (site.top / "index" / name).write_text("x")
    async with open_files(site.there, tmp_path) as files:
        assert await files.sizes("index") == sizes
