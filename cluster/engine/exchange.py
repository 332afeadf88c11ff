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

from cluster.engine.client import EngineClient
from cluster.engine.errors import unreachable
from cluster.errors import Unavailable
from cluster.runtime.task_group import TaskGroup

Headers = Sequence[tuple[str, str]]

_CHUNK_BYTES: Final = 256 * 1024
_MAX_HEAD_BYTES: Final = 256 * 1024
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
        reader, writer = await asyncio.open_unix_connection(
            str(client.socket), limit=_MAX_HEAD_BYTES
        )
    except OSError as error:
        raise unreachable(str(client.socket), error) from error
    with closing(writer):
        lines = [f"{method} {path} HTTP/1.1", "Host: docker"]
        lines += [f"{name}: {value}" for name, value in headers]
        lines += ["Connection: Upgrade", f"Content-Length: {len(body)}", "", ""]
        writer.write("\r\n".join(lines).encode("latin-1") + body)
        status, reason, received = await _read_head(reader, client)
        names = {name.lower(): value for name, value in received}
        has_length = "content-length" in names or "transfer-encoding" in names
        if status != _UPGRADED and (status != _OK or has_length):
            refusal = await _read_body(reader, names)

            async def message() -> AsyncIterator[bytes]:
                yield refusal

            yield Answer(status, reason, received, message)
            return
        async with TaskGroup() as group:
            sending = group.create_task(_send(sent, writer))
            yield Answer(status, reason, received, lambda: _chunks(reader))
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


async def _send(sent: AsyncIterator[bytes], writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):  # the command has ended, and its output says how
        async for data in sent:
            writer.write(data)
            await writer.drain()
        writer.write_eof()


async def _chunks(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    with suppress(OSError):
        while chunk := await reader.read(_CHUNK_BYTES):
            yield chunk


async def _read_head(
    reader: asyncio.StreamReader, client: EngineClient
) -> tuple[int, str, tuple[tuple[str, str], ...]]:
    try:
        head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
    except (OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError) as error:
        raise unreachable(str(client.socket), error) from error
    first, *lines = head.split("\r\n")[:-2]
    _, _, rest = first.partition(" ")
    code, _, reason = rest.partition(" ")
    if not (code.isascii() and code.isdigit()):
        raise Unavailable(f"the server at {client.socket} is not a Docker Engine")
    headers = [line.partition(":") for line in lines]
    return int(code), reason, tuple((name.strip(), value.strip()) for name, _, value in headers)


async def _read_body(reader: asyncio.StreamReader, names: dict[str, str]) -> bytes:
    """Read the body of a refusal, which is short."""
    if "chunked" not in names.get("transfer-encoding", "").lower():
        length = names.get("content-length", "0")
        return await _read_exactly(reader, int(length) if length.isdigit() else 0)
    chunks = []
    while size := int((await reader.readline()).partition(b";")[0].strip() or b"0", 16):
        chunks.append(await _read_exactly(reader, size))
        await reader.readline()
    return b"".join(chunks)


async def _read_exactly(reader: asyncio.StreamReader, size: int) -> bytes:
    try:
        return await reader.readexactly(min(size, _MAX_HEAD_BYTES))
    except asyncio.IncompleteReadError as error:
        return error.partial
