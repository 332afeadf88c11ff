"""Relays bytes between a client and the local engine, once a request has asked for an upgrade.

After an upgrade (``docker run``, ``exec``, ``attach``, BuildKit's session) the connection carries
no HTTP any more; one that begins as HTTP/2 never carried HTTP/1. Each direction ends by itself: the
end of a piped standard input must reach the container while its output still flows.

`client_connection` decides which connections are relayed.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

from cluster.api.transport.http_framing import Head, MalformedMessage, MessageScanner

_UPGRADED_STATUS = (b"101", b"200")


def end_output(transport: asyncio.Transport) -> None:
    """Close the direction to the other side, which may just have hung up."""
    if transport.is_closing() or not transport.can_write_eof():
        return
    try:
        transport.write_eof()
    except OSError:
        transport.abort()


class EngineRelay(asyncio.Protocol):
    """Relays a client's bytes to the engine and back, from the head of a request on.

    It is the protocol of the connection to the engine. The client's protocol calls it for what
    asyncio reports: data, end of data, flow control, and the loss of the connection.
    """

    def __init__(
        self, client: asyncio.Transport, on_close: Callable[[], None], *, has_response: bool = True
    ) -> None:
        """Prepare for a client whose request head was read; `open` connects.

        `on_close` is called once, when both connections are closed or closing. `has_response` says
        whether the engine responds to the head in HTTP/1 before the stream begins.
        """
        self.client = client
        self._on_close = on_close
        self._engine: asyncio.Transport | None = None
        self._waiting = bytearray()  # from the client, until the engine is connected
        self._client_has_ended = False
        self._engine_has_ended = False
        self._is_closed = False
        # until the engine has responded
        self._answer: MessageScanner | None = MessageScanner() if has_response else None

    async def open(self, engine_socket: Path, head: bytes) -> None:
        """Connect to the engine, and send the request's head and what the client has sent since.

        Raises:
            OSError: the engine cannot be reached.
        """
        loop = asyncio.get_running_loop()
        self.client.pause_reading()
        transport, _ = await loop.create_unix_connection(lambda: self, str(engine_socket))
        if self._is_closed:
            transport.close()
            return
        self._engine = transport
        self._engine.write(head + bytes(self._waiting))
        self._waiting.clear()
        if self._client_has_ended:
            end_output(self._engine)
        self.client.resume_reading()

    # -- from the client ---------------------------------------------------------------------

    def from_client(self, data: bytes) -> None:
        if self._engine is None:
            self._waiting += data
        elif not self._engine.is_closing():
            self._engine.write(data)

    def client_ended(self) -> None:
        """Close the direction to the engine, and keep the other one open."""
        self._client_has_ended = True
        if self._engine is not None:
            end_output(self._engine)
        self._close_if_both_ended()

    def pause(self) -> None:
        if self._engine is not None:
            self._engine.pause_reading()

    def resume(self) -> None:
        if self._engine is not None:
            self._engine.resume_reading()

    # -- from the engine ---------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Send data to the client."""
        if self.client.is_closing():
            return
        if self._answer is None:
            self.client.write(data)
        else:
            self._relay_response(self._answer, data)

    def eof_received(self) -> bool:
        """Close the direction to the client, and keep the other one open."""
        self._engine_has_ended = True
        end_output(self.client)
        self._close_if_both_ended()
        return True

    def pause_writing(self) -> None:
        self.client.pause_reading()

    def resume_writing(self) -> None:
        self.client.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - given by asyncio
        self.close()

    def _relay_response(self, answer: MessageScanner, data: bytes) -> None:
        """Send the beginning of the engine's response to the client.

        An engine that refuses the upgrade responds in HTTP and waits for the next request, which
        may be one that it must not see. So the response then tells the client to open a new
        connection.
        """
        try:
            for chunk in answer.feed(data):
                if isinstance(chunk, bytes):
                    self.client.write(chunk)
                elif _status_of(chunk) == b"100":
                    self.client.write(chunk.raw)
                    continue
                elif _status_of(chunk) in _UPGRADED_STATUS or not _has_length(chunk):
                    self._answer = None
                    self.client.write(chunk.raw + answer.rest())
                    return
                else:
                    self.client.write(chunk.with_field(b"Connection", b"close"))
                if answer.is_between_messages:
                    self.close()
                    return
        except MalformedMessage:
            self.client.write(answer.rest())
            self._answer = None

    # -- closing -----------------------------------------------------------------------------

    def _close_if_both_ended(self) -> None:
        if self._client_has_ended and self._engine_has_ended:
            self.close()

    def close(self) -> None:
        """Close both connections after what is still to be sent."""
        if self._is_closed:
            return
        self._is_closed = True
        self.client.close()
        if self._engine is not None:
            self._engine.close()
        self._on_close()


def _has_length(head: Head) -> bool:
    return head.is_chunked or bool(head.field(b"content-length"))


def _status_of(head: Head) -> bytes:
    return head.first_line.partition(b" ")[2].partition(b" ")[0]
