"""The client of the network process, against a server on a real socket."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from cluster.engine.network_process import (
    CHECK_INTERVAL_S,
    GRACE_S,
    NetworkProcessClient,
    NetworkProcessFailure,
)
from cluster.errors import Unavailable
from cluster.model.networks.network_view import NodeView
from tests.support.open_file_limit import open_file_limit

VIEW = NodeView(own_index=1, own_address="192.0.2.1", revision=5)


@asynccontextmanager
async def answering(path: Path, status: str, body: bytes) -> AsyncIterator[list[bytes]]:
    """Answer every request alike; what was asked is in the list."""
    asked: list[bytes] = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            head = await reader.readuntil(b"\r\n\r\n")
        except asyncio.IncompleteReadError:  # the client only checked that the socket accepts
            writer.close()
            return
        length = int((head.lower().partition(b"content-length: ")[2].split() or [0])[0])
        asked.append(head.splitlines()[0] + b" " + await reader.readexactly(length))
        writer.write(f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
        await writer.drain()
        writer.close()

    async with await asyncio.start_unix_server(answer, path):
        yield asked


async def test_a_view_is_sent_completely(tmp_path: Path) -> None:
    path = tmp_path / "netd.sock"
    client = NetworkProcessClient(path)
    assert not client.is_available()
    async with answering(
        path, "200 OK", b'{"revision": 5, "problems": {"front": "no address"}}'
    ) as asked:
        assert client.is_available()
        assert await client.put_view(VIEW) == {"front": "no address"}
    assert asked == [b"PUT /view HTTP/1.1 " + msgspec.json.encode(VIEW)]


async def test_the_stored_view_is_returned(tmp_path: Path) -> None:
    path = tmp_path / "netd.sock"
    async with answering(path, "200 OK", msgspec.json.encode(VIEW)):
        assert await NetworkProcessClient(path).view() == VIEW
    path.unlink(missing_ok=True)
    async with answering(path, "200 OK", b"null"):
        assert await NetworkProcessClient(path).view() is None


@pytest.mark.parametrize("body", [b"vxlan: no such device", b'{"message":"vxlan: no such device"}'])
async def test_an_error_of_the_network_process_is_raised(tmp_path: Path, body: bytes) -> None:
    path = tmp_path / "netd.sock"
    async with answering(path, "500 Internal Server Error", body):
        with pytest.raises(NetworkProcessFailure, match="500: vxlan: no such device"):
            await NetworkProcessClient(path).put_view(VIEW)


async def test_an_absent_network_process_is_unavailable(tmp_path: Path) -> None:
    with pytest.raises(Unavailable, match="cannot reach the network process: No such file"):
        await NetworkProcessClient(tmp_path / "netd.sock").put_view(VIEW)


async def test_a_socket_without_a_process_counts_only_for_a_moment(tmp_path: Path) -> None:
    path, now = tmp_path / "netd.sock", [0.0]
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    assert path.exists()
    client = NetworkProcessClient(path, clock=lambda: now[0])
    assert not client.is_available()
    path.unlink()
    with socket.socket(socket.AF_UNIX) as alive:
        alive.bind(str(path))
        alive.listen()
        assert client.is_available()
    now[0] += CHECK_INTERVAL_S
    assert client.is_available()  # it may be starting again
    assert not client.accepts()
    now[0] += GRACE_S
    assert not client.is_available()


async def test_the_end_of_the_network_process_is_noticed(tmp_path: Path) -> None:
    path, now = tmp_path / "netd.sock", [0.0]
    client = NetworkProcessClient(path, clock=lambda: now[0])
    with pytest.raises(Unavailable):
        await client.wait_stopped()
    served: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    async with (
        await asyncio.start_unix_server(
            lambda _, writer: served.put_nowait(writer), path, cleanup_socket=False
        ),
        asyncio.TaskGroup() as group,
    ):
        waiting = group.create_task(client.wait_stopped())
        writer = await served.get()
        assert not waiting.done()
        now[0] += 3600
        writer.close()
        await waiting
    now[0] += GRACE_S / 2
    assert not client.accepts()
    assert client.is_available(), "it may be starting again, however long it has run"
    now[0] += GRACE_S / 2
    assert not client.is_available()


async def test_a_lack_of_file_descriptors_does_not_mean_an_absent_process(tmp_path: Path) -> None:
    """An error of this check would end the whole node."""
    client = NetworkProcessClient(tmp_path / "netd.sock")
    async with answering(tmp_path / "netd.sock", "200 OK", b""):
        assert client.accepts()
        with open_file_limit(3):
            assert not client.accepts()
        assert client.accepts()
