"""Sessions in containers of other nodes, and messages in their output."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator

from cluster.api.transport.remote_relay import RemoteRelay, StreamNotices
from cluster.rpc.messages import ResponsePart
from stack.engine_api.log_frames import STDERR, STDOUT, encode_frame, split_frames


def test_a_notice_is_sent_between_frames() -> None:
    notices = StreamNotices(has_terminal=False)
    output = encode_frame(STDOUT, b"one") + encode_frame(STDOUT, b"") + encode_frame(STDERR, b"two")
    for at in range(len(output)):
        is_between = not split_frames(output[:at])[1]
        assert bool(notices.notice("gone")) == is_between
        notices.passed(output[at : at + 1])
    assert split_frames(notices.notice("gone")) == ([(STDERR, b"gone\n")], b"")


def test_a_terminal_has_no_frames() -> None:
    notices = StreamNotices(has_terminal=True)
    notices.passed(b"ab")
    assert notices.notice("gone") == b"\r\ngone\r\n"


class EndedCommand:
    """A command that prints one word, whatever it is sent."""

    async def head(self) -> ResponsePart:
        return ResponsePart(status=101, reason="UPGRADED")

    async def send(self, data: bytes) -> None:
        """Ignore it."""

    async def send_end(self) -> None:
        """Ignore it."""

    async def chunks(self) -> AsyncIterator[bytes]:
        yield b"done"


class Client(asyncio.Protocol):
    """The server's end of a client's connection."""

    relay: RemoteRelay

    def data_received(self, data: bytes) -> None:
        self.relay.from_client(data)

    def eof_received(self) -> bool:
        self.relay.client_ended()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self.relay.close()


async def test_a_session_ends_when_the_client_closes_after_the_output() -> None:
    near, far = socket.socketpair()
    loop = asyncio.get_running_loop()
    transport, protocol = await loop.connect_accepted_socket(Client, far)
    protocol.relay = relay = RemoteRelay(transport, StreamNotices(has_terminal=True))
    reader, writer = await asyncio.open_unix_connection(sock=near)
    command = EndedCommand()
    async with asyncio.timeout(5), asyncio.TaskGroup() as group:
        group.create_task(relay.run(command, await command.head(), "tcp"))
        assert (await reader.read()).endswith(b"\r\n\r\ndone")
        writer.close()
    assert transport.is_closing()


async def test_a_client_may_reset_the_connection_at_the_end_of_the_output() -> None:
    """It is no error with a traceback in the log."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        near = socket.create_connection(server.getsockname())
        far, _ = server.accept()
    near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # a reset

    class HungUp(EndedCommand):
        async def chunks(self) -> AsyncIterator[bytes]:
            yield b"done"
            near.close()

    loop = asyncio.get_running_loop()
    transport, protocol = await loop.connect_accepted_socket(Client, far)
    protocol.relay = relay = RemoteRelay(transport, StreamNotices(has_terminal=True))
    command = HungUp()
    async with asyncio.timeout(5):
        await relay.run(command, await command.head(), "tcp")
    assert transport.is_closing()
