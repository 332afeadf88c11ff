"""Writes and reads the HTTP/1.1 messages of one connection with h11, on the streams of asyncio.

It serves ``stack-netd``, which has no aiohttp, and requests for which aiohttp is too costly or
cannot hand the connection over after an upgrade.
"""

import asyncio
from collections.abc import Iterable
from http import HTTPStatus
from typing import Final

import h11

MAX_HEAD_BYTES: Final = 256 * 1024
MAX_BODY_BYTES: Final = 256 * 1024 * 1024
_CHUNK_BYTES: Final = 256 * 1024

type Headers = Iterable[tuple[str, str]]


class HttpPeer:
    """One end of a connection, which sends and receives whole messages.

    Whatever waits for the other end raises `OSError`, also if its message is invalid or too long.
    """

    def __init__(
        self,
        role: type[h11.CLIENT | h11.SERVER],
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        max_head_bytes: int = MAX_HEAD_BYTES,
    ) -> None:
        self._protocol = h11.Connection(role, max_head_bytes)
        self._reader = reader
        self._writer = writer
        self._is_body_wanted = True

    async def request(
        self, method: str, target: str, headers: Headers, body: bytes
    ) -> h11.Response | h11.InformationalResponse:
        """Send a request, and return the head of the final response or of an upgrade."""
        try:
            head = h11.Request(method=method, target=target, headers=_with_length(headers, body))
        except h11.LocalProtocolError:  # its text may quote a credential
            raise ConnectionError("the path or a header of the request is not valid HTTP") from None
        self._send(head, body)
        response = await self._next_event()
        while self._protocol.their_state is h11.SEND_RESPONSE:  # that was an interim response
            response = await self._next_event()
        assert isinstance(response, h11.Response | h11.InformationalResponse)
        return response

    async def next_request(self) -> h11.Request | None:
        """Return the head of the next request, None if the connection is not kept for one."""
        if set(self._protocol.states.values()) == {h11.DONE}:
            self._protocol.start_next_cycle()
        if self._protocol.their_state is not h11.IDLE:
            return None
        head = await self._next_event()
        if not isinstance(head, h11.Request):
            return None
        self._is_body_wanted = head.method != b"HEAD"
        return head

    async def respond(self, status: int, headers: Headers, body: bytes) -> None:
        """Send the response to the last request."""
        reason = HTTPStatus(status).phrase
        head = h11.Response(status_code=status, reason=reason, headers=_with_length(headers, body))
        self._send(head, body if self._is_body_wanted else b"")
        await self._writer.drain()

    async def body(self) -> bytes:
        """Read the body that follows the last head."""
        body = bytearray()
        while isinstance(event := await self._next_event(), h11.Data):
            body += event.data
            if len(body) > MAX_BODY_BYTES:
                raise ConnectionError(f"it sent a body of more than {MAX_BODY_BYTES} bytes")
        return bytes(body)

    def early_data(self) -> bytes:
        """Return what has arrived after the head, which belongs to the protocol of an upgrade."""
        data, _is_closed = self._protocol.trailing_data
        return data

    def _send(self, head: h11.Request | h11.Response, body: bytes) -> None:
        events = (head, h11.Data(body), h11.EndOfMessage())
        self._writer.write(b"".join(self._protocol.send(event) for event in events))

    async def _next_event(self) -> object:
        try:
            while (event := self._protocol.next_event()) is h11.NEED_DATA:
                self._protocol.receive_data(await self._reader.read(_CHUNK_BYTES))
        except h11.RemoteProtocolError as error:
            _, is_closed = self._protocol.trailing_data
            reason = "it closed the connection" if is_closed else "it sent invalid HTTP"
            raise ConnectionError(reason) from error
        return event


def _with_length(headers: Headers, body: bytes) -> list[tuple[bytes, bytes]]:
    whole = (*headers, ("Content-Length", str(len(body))))
    return [(name.encode("latin-1"), value.encode("latin-1")) for name, value in whole]
