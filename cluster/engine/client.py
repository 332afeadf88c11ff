"""Sends HTTP requests to the local Docker Engine, asynchronously; cancelling ends a request.

`cluster.api` passes clients' requests on through it.  `engine` uses it for the streams (events,
logs, pulls), and makes the other calls with the docker SDK.

An engine can be replaced by another release while this process runs.  So the client opens an idle
connection before it requests the version, and trusts the version only while that connection stays
open. The engine accepts connections in order, and closes them when it ends.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final, NamedTuple

import aiohttp
import msgspec
from yarl import URL

from cluster.engine.api_version import ApiVersion, engine_path, parse_version
from cluster.engine.errors import response_error, unreachable
from cluster.errors import InvalidArgument, Unavailable

REQUEST_TIMEOUT_S: Final = 30.0
_VERSION_TIMEOUT_S: Final = 2.0  # a hanging engine must not delay responses of the cluster
_HANG_S: Final = 1.0  # pause after a timeout, as one response needs the version several times
_HEADERS_NOT_ADDED: Final = ("Accept", "Accept-Encoding", "User-Agent", "Content-Type")
_MAX_HEADER_BYTES: Final = 256 * 1024
_OLDEST_WHERE_UNKNOWN: Final = "1.12"


class EngineResponse(NamedTuple):
    """A complete response of the engine."""

    status: int
    body: bytes

    def json(self) -> Any:
        """Return the decoded body.

        Raises:
            Unavailable: the body is not JSON, so the server is not a Docker Engine.
        """
        try:
            return msgspec.json.decode(self.body)
        except msgspec.DecodeError:
            raise Unavailable("the response of the local Docker Engine is not JSON") from None


class RunningEngine(NamedTuple):
    """One run of the engine, from its start to its end, and the API versions that it serves."""

    connection: socket.socket | None  # carries no data, and closes when this engine ends
    oldest: ApiVersion
    newest: ApiVersion
    release: str  # as 20.10.24

    def has_versions_of(self, other: RunningEngine) -> bool:
        """Whether two runs are of the same release, and serve the same API versions."""
        has_same_api = self.oldest == other.oldest and self.newest == other.newest
        return has_same_api and self.release == other.release

    def has_ended(self) -> bool:
        """Whether this engine is gone, so that another release may run in its place."""
        try:
            if self.connection is not None:
                self.connection.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        return True

    def forget(self) -> None:
        """Close the idle connection, so that this run of the engine counts as ended."""
        if self.connection is not None:
            self.connection.close()


class EngineClient:
    """HTTP client for the engine behind a unix socket; an async context manager.

    Each request has a connection of its own.  A kept one would be dead after a restart of the
    engine, and a request with a body would notice only when it can no longer be repeated.
    """

    def __init__(self, socket_path: Path) -> None:
        """Use the engine at `socket_path`; nothing is sent yet."""
        self.socket = socket_path
        self._running: RunningEngine | None = None  # the last one whose version is known
        self._hangs_until_s = 0.0

    async def __aenter__(self) -> EngineClient:
        self._session = aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(str(self.socket), limit=0, force_close=True),
            timeout=aiohttp.ClientTimeout(total=None),
            auto_decompress=False,
            max_line_size=_MAX_HEADER_BYTES,
            max_field_size=_MAX_HEADER_BYTES,
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._running is not None:
            self._running.forget()
        await self._session.close()

    async def running(self, timeout_s: float = REQUEST_TIMEOUT_S) -> RunningEngine:
        """Return the engine that runs now; its version is requested once per start.

        Raises:
            Unavailable: the engine cannot be reached.
        """
        if self._running is None or self._running.has_ended():
            await self.version(timeout_s)
        assert self._running is not None
        return self._running

    async def newest_version(self) -> ApiVersion | None:
        """Return the newest API version that the engine serves.

        While the engine cannot be reached, that is the version of the last one, or None.
        """
        running = await self._running_or_hanging()
        return running.newest if running is not None else None

    async def release(self) -> str:
        """Return the engine's own version, for example ``20.10.24``, "" if unknown."""
        running = await self._running_or_hanging()
        return running.release if running is not None else ""

    async def path_for(self, path: str) -> str:
        """Return a path with its version moved into what the engine serves.

        Waits for an engine that is starting, as the request itself will have to.
        """
        running = await self._running_or_last(REQUEST_TIMEOUT_S)
        if running is None:
            return engine_path(path, None, None)
        return engine_path(path, running.oldest, running.newest)

    async def version(self, timeout_s: float = REQUEST_TIMEOUT_S) -> dict[str, Any]:
        """Return the engine's response to ``/version``.

        Raises:
            Unavailable: the engine cannot be reached.
        """
        with ExitStack() as undo:
            connection = None  # opened before the request: see the module's head
            with suppress(OSError):  # one that cannot be opened at once counts as closed
                connection = undo.enter_context(socket.socket(socket.AF_UNIX))
                connection.settimeout(0)
                connection.connect(str(self.socket))
            response = await self.request("GET", "/version", timeout_s=timeout_s)
            content = response.json()
            if response.status != HTTPStatus.OK or not isinstance(content, dict):
                raise Unavailable(
                    f"the local Docker Engine at {self.socket} does not report its version "
                    f"(HTTP status {response.status})"
                )
            with Unavailable.wraps(f"the local Docker Engine at {self.socket}", InvalidArgument):
                oldest = parse_version(str(content.get("MinAPIVersion", _OLDEST_WHERE_UNKNOWN)))
                newest = parse_version(str(content.get("ApiVersion", "")))
            undo.pop_all()
        running = RunningEngine(connection, oldest, newest, str(content.get("Version", "")))
        known = self._running
        if known is not None and not known.has_ended() and known.has_versions_of(running):
            running.forget()  # what others remember of this run stays valid
            return content
        if known is not None:
            known.forget()
        self._running = running
        return content

    async def request(
        self,
        method: str,
        path: str,
        *,
        content: Any = None,
        timeout_s: float | None = REQUEST_TIMEOUT_S,
    ) -> EngineResponse:
        """Send a request and return the complete response, whatever its status.

        `path` is percent-encoded and has a version that the engine serves; `content` is sent as
        JSON.

        Raises:
            Unavailable: the engine cannot be reached or takes too long.
        """
        timeout = aiohttp.ClientTimeout(total=timeout_s)
        body = None if content is None else msgspec.json.encode(content)
        headers = None if content is None else {"Content-Type": "application/json"}
        async with self.stream(
            method, path, headers=headers, body=body, timeout=timeout
        ) as response:
            return EngineResponse(response.status, await self._read(response))

    @asynccontextmanager
    async def stream(
        self,
        method: str,
        path: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: AsyncIterator[bytes] | bytes | None = None,
        timeout: aiohttp.ClientTimeout | None = None,  # noqa: ASYNC109 - aiohttp's own
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request and yield the response as soon as its head has arrived.

        Raises:
            Unavailable: the engine cannot be reached, or closes the connection before that.
        """
        try:
            response = await self._session.request(
                method,
                URL(f"http://docker{path}", encoded=True),
                data=body,
                headers=headers,
                timeout=timeout,
                allow_redirects=False,
                skip_auto_headers=_HEADERS_NOT_ADDED,
            )
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise unreachable(str(self.socket), error) from error
        self.notice_version(response.headers.get("Api-Version", ""))
        async with response:
            yield response

    @asynccontextmanager
    async def chunks(
        self,
        method: str,
        path: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: bytes | None = None,
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """Send a request and yield an iterator over the body of its successful response.

        Raises:
            Unavailable: the engine cannot be reached; from the iterator: it closed the connection.
            ClusterError: the engine refused the request; the message says why.
        """
        async with self.stream(method, path, headers=headers, body=body) as response:
            if response.status >= HTTPStatus.BAD_REQUEST:
                raise response_error(response.status, await self._read(response))
            yield self.chunks_of(response)

    async def _read(self, response: aiohttp.ClientResponse) -> bytes:
        try:
            return await response.read()
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise unreachable(str(self.socket), error) from error

    async def chunks_of(self, response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
        """Iterate over the body of a response; raises `Unavailable` if the engine ends early."""
        try:
            async for chunk in response.content.iter_any():
                yield chunk
        except (aiohttp.ClientError, OSError) as error:
            raise unreachable(str(self.socket), error) from error

    def notice_version(self, newest: str) -> None:
        """Forget the known engine if a response names another API version: it was replaced."""
        if newest and self._running is not None and newest != str(self._running.newest):
            self._running.forget()

    async def _running_or_hanging(self) -> RunningEngine | None:
        """Return the running engine, or the last known one if the engine does not answer.

        For `_HANG_S` after a timeout, the last known engine is returned without asking.
        """
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        if began_s < self._hangs_until_s:
            return self._running
        found = await self._running_or_last(_VERSION_TIMEOUT_S)
        if loop.time() - began_s >= _VERSION_TIMEOUT_S:
            self._hangs_until_s = loop.time() + _HANG_S
        return found

    async def _running_or_last(self, timeout_s: float) -> RunningEngine | None:
        try:
            return await self.running(timeout_s)
        except Unavailable:
            return self._running


async def lines_of(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Iterate over the lines of a stream, each whole and with its end."""
    rest = b""
    async for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            yield line + b"\n"
    if rest:
        yield rest + b"\n"
