"""Sends one request to the engine for a client at another node, and streams the response back.

After an upgrade, as for ``exec`` and ``attach``, the connection carries raw bytes. Each direction
ends by itself: a command may print long after its input has ended.
"""

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import h11

from cluster.engine.client import EngineClient
from cluster.engine.errors import unreachable
from cluster.runtime.http_peer import HttpPeer
from cluster.runtime.task_group import TaskGroup

Headers = Sequence[tuple[str, str]]

_CHUNK_BYTES: Final = 256 * 1024
_UPGRADED: Final = 101
_OK: Final = 200
_NOT_RETURNED: Final = frozenset(
    {"connection", "keep-alive", "transfer-encoding", "upgrade", "date", "trailer", "te"}
)


@dataclass(eq=False, repr=False)
class Answer:
    """The head of the engine's response; `chunks` iterates over the data."""

    status: int
    reason: str
    headers: tuple[tuple[str, str], ...]
    chunks: Callable[[], AsyncIterator[bytes]]

    def __post_init__(self) -> None:
        self.headers = tuple(one for one in self.headers if one[0].lower() not in _NOT_RETURNED)


@asynccontextmanager
async def exchange(
    client: EngineClient,
    method: str,
    path: str,
    *,
    headers: Headers,
    body: bytes | AsyncIterator[bytes],
) -> AsyncGenerator[Answer]:
    """Send a request and yield the response as soon as its head has arrived.

    `path` is percent-encoded and has a version that the engine serves.

    Raises:
        Unavailable: the engine cannot be reached, or has ended early.
    """
    async with client.stream(method, path, headers=dict(headers), body=body or None) as response:
        received = tuple((str(name), value) for name, value in response.headers.items())
        chunks = partial(client.chunks_of, response)
        yield Answer(response.status, response.reason or "", received, chunks)


@asynccontextmanager
async def upgraded_exchange(
    client: EngineClient,
    method: str,
    path: str,
    *,
    headers: Headers,
    body: bytes,
    sent: AsyncIterator[bytes],
) -> AsyncGenerator[Answer]:
    """Send a request for an upgrade; after the engine has agreed, `sent` follows.

    The arguments are those of `exchange`; `headers` name the protocol.

    Raises:
        Unavailable: the engine cannot be reached, or has ended early.
    """
    try:
        reader, writer = await asyncio.open_unix_connection(str(client.socket), limit=_CHUNK_BYTES)
    except OSError as error:
        raise unreachable(str(client.socket), error) from error
    with closing(writer):
        peer = HttpPeer(h11.CLIENT, reader, writer)
        all_headers = [("Host", "docker"), *headers, ("Connection", "Upgrade")]
        try:
            head = await peer.request(method, path, all_headers, body)
            refusal = None if _is_raw(head) else await peer.body()
        except OSError as error:
            raise unreachable(str(client.socket), error) from error
        status = head.status_code
        reason = head.reason.decode("latin-1")
        fields = head.headers.raw_items()
        received = tuple((name.decode(), value.decode("latin-1")) for name, value in fields)
        if refusal is not None:

            async def message() -> AsyncIterator[bytes]:
                yield refusal

            yield Answer(status, reason, received, message)
            return
        async with TaskGroup() as group:
            sending = group.create_task(_send(sent, writer))
            yield Answer(status, reason, received, lambda: _chunks(reader, peer.early_data()))
            sending.cancel()


@asynccontextmanager
async def raw_exchange(opened: socket.socket, sent: AsyncIterator[bytes]) -> AsyncIterator[Answer]:
    """Treat a connected socket as an upgraded connection, and close it afterwards."""
    reader, writer = await asyncio.open_connection(sock=opened)
    with closing(writer):
        async with TaskGroup() as group:
            sending = group.create_task(_send(sent, writer))
            yield Answer(_UPGRADED, "UPGRADED", (), lambda: _chunks(reader))
            sending.cancel()


def _is_raw(head: h11.Response | h11.InformationalResponse) -> bool:
    """Whether raw bytes follow; the engine may also agree to that with status 200 and no length."""
    has_length = any(name in {b"content-length", b"transfer-encoding"} for name, _ in head.headers)
    return head.status_code == _UPGRADED or (head.status_code == _OK and not has_length)


async def _send(sent: AsyncIterator[bytes], writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):  # the command has ended, and its output says how
        async for data in sent:
            writer.write(data)
            await writer.drain()
        writer.write_eof()


async def _chunks(reader: asyncio.StreamReader, early: bytes = b"") -> AsyncIterator[bytes]:
    if early:
        yield early
    with suppress(OSError):
        while chunk := await reader.read(_CHUNK_BYTES):
            yield chunk
