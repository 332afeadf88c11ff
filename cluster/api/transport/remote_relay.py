"""Relays a client's upgraded connection to the container of another node.

It works through `RemoteContainers`, in the way that `engine_relay` does with the local engine: each
direction ends by itself, and neither side sends faster than the other receives.
"""

import asyncio
from typing import Final

from cluster.api.transport.engine_relay import end_output
from cluster.errors import ClusterError
from cluster.rpc.messages import ResponsePart
from cluster.rpc.running_request import RunningRequest
from cluster.runtime.task_group import run_beside
from stack.engine_api.log_frames import STDERR, encode_frame

_MAX_WAITING_BYTES: Final = 256 * 1024
_FRAME_HEADER_BYTES: Final = 8
_SWITCHING: Final = 101


class RemoteRelay:
    """Takes over a client's connection; `run` relays until one side closes it."""

    def __init__(self, client: asyncio.Transport, notices: StreamNotices) -> None:
        """Prepare for a client; `notices` shows it why a session ends early."""
        self._client = client
        self._notices = notices
        self._waiting = bytearray()
        self._has_client_ended = False
        self._has_output_ended = False
        self._has_changed = asyncio.Event()
        self._is_writable = asyncio.Event()
        self._is_writable.set()
        self._is_closed = asyncio.Event()

    async def run(self, remote: RunningRequest, head: ResponsePart, protocol: str) -> None:
        """Send the response's head to the client, and relay until the connection closes."""
        self._client.write(_head_bytes(head, protocol))
        self._client.resume_reading()
        try:
            await run_beside(self._is_closed.wait(), self._send(remote), self._receive(remote))
        finally:
            self._client.close()

    # -- Relay -------------------------------------------------------------------------------

    def from_client(self, data: bytes) -> None:
        """Take data from the client; stop reading when the node does not keep up."""
        self._waiting += data
        if len(self._waiting) > _MAX_WAITING_BYTES:
            self._client.pause_reading()
        self._has_changed.set()

    def client_ended(self) -> None:
        """Close the direction to the container, and keep the other one open."""
        self._has_client_ended = True
        self._has_changed.set()
        self._close_if_both_ended()

    def pause(self) -> None:
        self._is_writable.clear()

    def resume(self) -> None:
        self._is_writable.set()

    def close(self) -> None:
        self._is_closed.set()

    # -- directions --------------------------------------------------------------------------

    async def _send(self, remote: RunningRequest) -> None:
        try:
            while self._waiting or not self._has_client_ended:
                if not self._waiting:
                    self._has_changed.clear()
                    await self._has_changed.wait()
                    continue
                data = bytes(self._waiting)
                self._waiting.clear()
                await remote.send(data)
                if not self._client.is_closing():
                    self._client.resume_reading()
            await remote.send_end()
        except ClusterError:
            return  # `_receive` says why

    async def _receive(self, remote: RunningRequest) -> None:
        try:
            async for data in remote.chunks():
                self._notices.passed(data)
                self._client.write(data)
                await self._is_writable.wait()
        except ClusterError as error:
            self._client.write(self._notices.notice(str(error)))
            self._is_closed.set()
            return
        end_output(self._client)
        self._has_output_ended = True
        self._close_if_both_ended()

    def _close_if_both_ended(self) -> None:
        if self._has_client_ended and self._has_output_ended:
            self._is_closed.set()


class StreamNotices:
    """Puts a message into a container's output, which has frames unless there is a terminal."""

    def __init__(self, *, has_terminal: bool, is_raw: bool = False) -> None:
        self._is_raw = is_raw  # a forwarded port, whose protocol has no room for messages
        self._has_terminal = has_terminal
        self._header = b""
        self._left = 0  # bytes of the current frame

    def passed(self, data: bytes) -> None:
        """Note output that the client gets."""
        at = 0
        while at < len(data) and not (self._has_terminal or self._is_raw):
            if self._left:
                step = min(self._left, len(data) - at)
                self._left -= step
            else:
                step = min(_FRAME_HEADER_BYTES - len(self._header), len(data) - at)
                self._header += data[at : at + step]
                if len(self._header) == _FRAME_HEADER_BYTES:
                    self._left = int.from_bytes(self._header[4:], "big")
                    self._header = b""
            at += step

    def notice(self, text: str) -> bytes:
        """Return a message for the client, b"" in the middle of a frame."""
        if self._is_raw:
            return b""
        if self._has_terminal:
            return f"\r\n{text}\r\n".encode()
        return b"" if self._left or self._header else encode_frame(STDERR, f"{text}\n".encode())


def _head_bytes(head: ResponsePart, protocol: str) -> bytes:
    lines = [f"HTTP/1.1 {head.status} {head.reason}"]
    lines += [f"{name}: {value}" for name, value in head.headers]
    if head.status == _SWITCHING:
        lines += ["Connection: Upgrade", f"Upgrade: {protocol}"]
    return "\r\n".join([*lines, "", ""]).encode("latin-1")
