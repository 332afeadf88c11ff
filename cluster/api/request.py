"""A request to the API as handlers read it: path, parameters, version and body."""

import io
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Concatenate, Final
from urllib.parse import quote, unquote, urlencode

from aiohttp import web

from cluster.api.tokens.token_memory import JSON_COPIES, RequestMemory, slow_after_s
from cluster.api.transport.http_server import start_stream
from cluster.api.versions import LEAST_OFFERED, NEWEST
from cluster.engine.api_version import ApiVersion, split_path
from cluster.runtime.computation import compute
from cluster.runtime.task_group import unavailable_after
from stack.engine_api.losses import ACCEPT_DATA_PARAMETER, ACCEPT_PARAMETER, OF_DATA, Consent
from stack.engine_api.well_known import LEASE_HEADER

MAX_BODY_BYTES: Final = 16 << 20

_FOR_UNAUTHENTICATED: Final[Mapping[str, str]] = {"Api-Version": str(LEAST_OFFERED)}
"""Without it ``docker`` would show an error about versions, and not that it needs a token."""


class ApiRequest:
    """A request: its path without version, the API version of its response, and parameters."""

    def __init__(self, http: web.BaseRequest, newest: ApiVersion) -> None:
        """Parse the path of a request.

        `newest` is the newest version that both this server and the local engine serve. It is also
        the response's `version` until the server sets that.
        """
        self.http = http
        self.newest = newest
        self.version = newest
        self.method = http.method
        self._prefix, self.path = split_path(http.rel_url.raw_path)
        self.query: Mapping[str, str] = http.query
        self.parameters: Mapping[str, str] = {}
        self.has_new_body = False
        self.headers = _FOR_UNAUTHENTICATED
        self.memory: RequestMemory | None = None
        self._body: bytes | None = None

    @property
    def members_version(self) -> ApiVersion:
        """The version whose members a service's spec may have.

        A client that uses the newest version of the local engine may know newer members, as only
        this engine has limited its version. The service may run on newer engines, so all members
        are allowed then.
        """
        return NEWEST if self.version >= self.newest else self.version

    @property
    def named_version(self) -> ApiVersion | None:
        """The version in the request's path, None without one."""
        return self.version if self._prefix else None

    @property
    def lease(self) -> str:
        """The token of the lease that the client holds on a stack, "" for none."""
        return self.http.headers.get(LEASE_HEADER, "")

    @property
    def consent(self) -> Consent:
        """The losses that the user accepts."""
        names = frozenset(self.query.get(ACCEPT_PARAMETER, "").split("\n"))
        kinds = self.query.get(ACCEPT_DATA_PARAMETER, "").split(",")
        return Consent(names, frozenset(kind for kind in OF_DATA if kind in kinds))

    def parameter(self, name: str) -> str:
        """Return a part of the path that the route names, decoded."""
        return unquote(self.parameters[name])

    async def body(self, *, is_json: bool = True) -> bytes:
        """Return the whole body; the request can still be forwarded.

        With a deploy token it waits until there is `memory` for it.

        Raises:
            InvalidArgument: it is too large.
            Unavailable: it arrives too slowly, or there is no memory for it.
        """
        if self._body is None and self.memory is None:
            self._body = await self._whole_body()
        elif self._body is None:
            assert self.memory is not None
            size = self.http.content_length if self.http.body_exists else 0
            size = MAX_BODY_BYTES if size is None else min(size, MAX_BODY_BYTES)
            await self.memory.take(size * (JSON_COPIES if is_json else 1))
            late = "the request's body arrives too slowly: try again"
            async with unavailable_after(slow_after_s(size), late):
                self._body = await self._whole_body()
            if is_json:
                await self.memory.take_for_values(self._body)
        return self._body

    async def decoded[**P, T](
        self, decode: Callable[Concatenate[bytes, P], T], *arguments: P.args, **options: P.kwargs
    ) -> T:
        """Return what `decode` makes of the body outside the event loop; raises as both do."""
        body = await self.body()
        return await compute(lambda: decode(body, *arguments, **options))

    async def _whole_body(self) -> bytes:
        whole = io.BytesIO()  # which gives its content away without a copy
        async for chunk in self.http.content.iter_any():
            whole.write(chunk)
            if whole.tell() > MAX_BODY_BYTES:
                reason = f"the request exceeds {MAX_BODY_BYTES >> 20} MiB: send less at once"
                raise web.HTTPRequestEntityTooLarge(MAX_BODY_BYTES, whole.tell(), reason=reason)
        return whole.getvalue()

    def replace_body(self, body: bytes) -> None:
        """Replace the client's body for all that read it from now on."""
        self._body = body
        self.has_new_body = True

    async def body_chunks(self) -> AsyncIterator[bytes]:
        """Iterate over the body as it arrives, or over what `body` has read."""
        if self._body is not None:
            yield self._body
            return
        async for chunk in self.http.content.iter_any():
            yield chunk

    def add_headers(self, response: web.StreamResponse) -> None:
        """Add the headers that every response carries, in place of those of the engine.

        The server sets `headers` to those that name versions once the caller is known.
        """
        response.headers.update(self.headers)

    async def start(self, response: web.StreamResponse) -> None:
        """Send the head of a response whose body follows as a stream."""
        self.add_headers(response)
        await start_stream(response, self.http)

    def abort(self) -> None:
        """Break the connection off: a proper end would make a response look complete."""
        if self.http.transport is not None:
            self.http.transport.abort()

    def path_with(self, query: Mapping[str, str]) -> str:
        """Return the request's path, version included, with another query."""
        prefix = f"/v{self._prefix}" if self._prefix else ""
        return f"{prefix}{self.path}?{urlencode(query, quote_via=quote)}"
