"""Messages of the other end, valid and invalid, over a real socket."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing

import h11
import pytest

from cluster.runtime import http_peer
from cluster.runtime.http_peer import HttpPeer

CHUNKED = b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"


@asynccontextmanager
async def after(
    sent: bytes, role: type[h11.CLIENT | h11.SERVER]
) -> AsyncIterator[tuple[HttpPeer, socket.socket]]:
    """Our end of a connection, and the other one, which has sent something."""
    ours, theirs = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=ours)
    with theirs, closing(writer):
        theirs.sendall(sent)
        yield HttpPeer(role, reader, writer), theirs


async def test_a_request_of_http_1_0_is_the_last_of_its_connection() -> None:
    sent = b"PUT /view HTTP/1.0\r\nHost: local\r\nContent-Length: 2\r\n\r\n{}"  # as 0.7.0 sends it
    async with after(sent, h11.SERVER) as (peer, theirs):
        assert await peer.next_request()
        assert await peer.body() == b"{}"
        await peer.respond(200, [], b"done")
        assert await peer.next_request() is None
        assert theirs.recv(1000).endswith(b"\r\n\r\ndone")


async def test_the_response_to_head_has_no_body() -> None:
    async with after(b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n", h11.SERVER) as (peer, theirs):
        await peer.next_request()
        await peer.respond(200, [], b"done")
        assert theirs.recv(1000) == b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n"


@pytest.mark.parametrize(
    ("body", "said"), [(b"xyz\r\n", "invalid HTTP"), (b"5\r\n12345\r\n", "more than 4 bytes")]
)
async def test_an_invalid_body_fails_the_connection(
    body: bytes, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http_peer, "MAX_BODY_BYTES", 4)
    async with after(CHUNKED + body, h11.SERVER) as (peer, _):
        await peer.next_request()
        with pytest.raises(ConnectionError, match=said):
            await peer.body()


@pytest.mark.parametrize("status", [101, 200])
async def test_what_follows_the_head_of_an_upgrade_is_not_lost(status: int) -> None:
    async with after(b"HTTP/1.1 %d OK\r\n\r\nprompt" % status, h11.CLIENT) as (peer, _):
        head = await peer.request("POST", "/", [("Host", "x"), ("Upgrade", "tcp")], b"")
        assert (head.status_code, peer.early_data()) == (status, b"prompt")
