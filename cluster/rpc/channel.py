"""Calls the methods of a manager, over gRPC with the node's certificate.

The other side is `cluster.rpc.server`.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Iterator
from contextlib import contextmanager

import grpc
import msgspec

from cluster.ca.credentials import NodeCredentials
from cluster.errors import Unavailable
from cluster.model.units import SECOND_NS
from cluster.rpc.error_status import DeadlineExceeded, NotConnected, error_of_call
from cluster.rpc.heartbeat_connection import HeartbeatConnection
from cluster.rpc.join_client import split_addr
from cluster.rpc.methods import Method
from cluster.rpc.settings import CHANNEL_OPTIONS, CLOCK_KEY, Options
from cluster.runtime.clock import Clock, SystemClock

REACH_TIMEOUT_S = 1.5
"""Long enough for a second SYN, which the kernel sends after a second."""

CLOCK_JUMP_S = 5.0
"""A wall clock that has moved by this much against the monotonic one was set."""


class NodeChannel:
    """A connection to one manager of the node's own cluster; an async context manager.

    The peer must have a manager's certificate under the same root. After a connection has failed,
    the next call opens another one. A peer that is silent for 10 s counts as failed.
    """

    def __init__(
        self,
        addr: str,
        credentials: NodeCredentials,
        *,
        options: Options = CHANNEL_OPTIONS,
        clock: Clock | None = None,
    ) -> None:
        """Prepare to call the manager at `addr` (host:port) as the node of `credentials`.

        The options set how long a peer may be silent. That is longer with `SESSION_OPTIONS`, where
        heartbeats detect a failure. Calls report the time of `clock` to the manager, by default the
        system's time.
        """
        self.addr = addr
        self._clock = clock or SystemClock()
        self.credentials = credentials
        self._heartbeats: HeartbeatConnection | None = None
        self._options = options
        self._opened: grpc.aio.Channel | None = None
        self._is_closed = False
        self._reported_origin_s = -math.inf  # `_clock_origin_s` at the last call

    @property
    def heartbeats(self) -> HeartbeatConnection:
        """The separate connection for heartbeats, which `close` ends too."""
        if self._heartbeats is None:
            host, port = split_addr(self.addr)
            self._heartbeats = HeartbeatConnection(host, port, self.credentials.root_ca_pem)
        return self._heartbeats

    @property
    def needs_call(self) -> bool:
        """Whether even an empty call is of use: to connect, or to report a clock that was set."""
        if self._opened is None or self._is_closed:
            return True
        if abs(self._clock_origin_s() - self._reported_origin_s) > CLOCK_JUMP_S:
            return True
        return self._opened.get_state() is not grpc.ChannelConnectivity.READY

    @property
    def _channel(self) -> grpc.aio.Channel:
        """The gRPC channel, opened on first use: `reach` alone does not need a channel."""
        if self._is_closed:
            raise Unavailable(f"the connection to {self.addr} was closed meanwhile")
        if self._opened is None:
            tls = grpc.ssl_channel_credentials(
                self.credentials.root_ca_pem.encode(),
                self.credentials.key_pem.encode(),
                self.credentials.certificate_pem.encode(),
            )
            self._opened = grpc.aio.secure_channel(self.addr, tls, options=self._options)
        return self._opened

    async def __aenter__(self) -> NodeChannel:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection and end every call on it."""
        if self._heartbeats is not None:
            self._heartbeats.close()
        self._is_closed = True
        if self._opened is not None:
            await self._opened.close()

    async def reach(self) -> None:
        """Return if the address accepts connections, however busy the manager is.

        Raises:
            NotConnected: it does not.
        """
        host, _, port = self.addr.rpartition(":")
        try:
            async with asyncio.timeout(REACH_TIMEOUT_S):
                _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
        except (OSError, ValueError, TimeoutError) as error:
            reason = str(error) or f"no response within {REACH_TIMEOUT_S} s"
            raise NotConnected(f"{self.addr} cannot be reached: {reason}") from error
        writer.close()

    async def beat(self, key: str, *, timeout_s: float) -> int | None:
        """Send a heartbeat with the key of a session, over a separate connection without gRPC.

        Returns:
            The nanoseconds until the next heartbeat, or None if this one must be sent by gRPC.

        Raises:
            DeadlineExceeded: the manager did not respond within `timeout_s`.
        """
        try:
            return await self.heartbeats.beat(key, timeout_s=timeout_s)
        except TimeoutError as error:
            self.heartbeats.close()
            raise DeadlineExceeded(
                f"manager {self.addr} did not respond to a heartbeat within {timeout_s:.1f} s"
            ) from error

    async def call[Request, Response](
        self, method: Method[Request, Response], request: Request, *, timeout_s: float
    ) -> Response:
        """Call a method with a single response.

        Raises:
            LeaderRedirect: the manager is not the leader; retry at the address in the error.
            Unavailable: it cannot be reached, or did not respond within `timeout_s`.
            ClusterError: the handler's error.
        """
        assert not method.is_streaming
        remote: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = self._channel.unary_unary(
            method.path
        )
        with self.errors():
            body = await remote(
                msgspec.msgpack.encode(request), timeout=timeout_s, metadata=self._clock_metadata()
            )
        return self.decoded(method, body)

    async def stream[Request, Response](
        self, method: Method[Request, Response], request: Request
    ) -> AsyncGenerator[Response]:
        """Call a method with a stream of responses; closing the iterator ends the call.

        Raises:
            ClusterError: as `call`; also if the connection fails later.
        """
        assert method.is_streaming
        remote: grpc.aio.UnaryStreamMultiCallable[bytes, bytes] = self._channel.unary_stream(
            method.path
        )
        running = remote(msgspec.msgpack.encode(request), metadata=self._clock_metadata())
        try:
            with self.errors():
                async for body in running:
                    yield self.decoded(method, body)
        finally:
            running.cancel()

    def duplex[Request, Response](
        self, method: Method[Request, Response]
    ) -> DuplexCall[Request, Response]:
        """Call a method with a stream in each direction; an async context manager."""
        assert method.is_duplex
        remote: grpc.aio.StreamStreamMultiCallable[bytes, bytes] = self._channel.stream_stream(
            method.path
        )
        return DuplexCall(method, remote(), self)

    def _clock_metadata(self) -> tuple[tuple[str, str]]:
        self._reported_origin_s = self._clock_origin_s()
        return ((CLOCK_KEY, str(self._clock.now())),)

    def _clock_origin_s(self) -> float:
        """Return what the wall clock showed at the monotonic time 0, which changes if it is set."""
        return self._clock.now() / SECOND_NS - self._clock.monotonic_s()

    @contextmanager
    def errors(self) -> Iterator[None]:
        """Raise errors of calls as `ClusterError`.

        gRPC raises `CancelledError` in the calls of a channel that is closed. That error becomes
        `Unavailable`, unless the current task really is being cancelled.
        """
        try:
            yield
        except grpc.aio.AioRpcError as error:
            raise error_of_call(error, self.addr) from error
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and not task.cancelling():
                raise Unavailable(f"the connection to {self.addr} was closed meanwhile") from None
            raise

    def decoded[Request, Response](
        self, method: Method[Request, Response], body: bytes
    ) -> Response:
        """Decode a response.

        Raises:
            Unavailable: it is invalid.
        """
        try:
            return msgspec.msgpack.decode(body, type=method.response)
        except msgspec.DecodeError as error:
            raise Unavailable(
                f"manager {self.addr}: invalid response to {method.name}: {error}"
            ) from error


class DuplexCall[Request, Response](msgspec.Struct, frozen=True):
    """A call with a stream in each direction; leaving the context ends it.

    Both directions wait for the other side: `send` until there is room, and responses that are not
    received slow the manager.
    """

    method: Method[Request, Response]
    call: grpc.aio.StreamStreamCall[bytes, bytes]
    channel: NodeChannel

    async def __aenter__(self) -> DuplexCall[Request, Response]:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.call.cancel()

    async def send(self, request: Request) -> None:
        """Send a request, as soon as there is room for it.

        Raises:
            ClusterError: the handler's error, or `Unavailable` if the call has ended.
        """
        try:
            with self.channel.errors():
                await self.call.write(msgspec.msgpack.encode(request))
        except asyncio.InvalidStateError as error:
            raise Unavailable(f"manager {self.channel.addr} has ended the call") from error

    async def receive(self) -> Response | None:
        """Return the next response, None after the last one.

        Raises:
            ClusterError: the handler's error, or `Unavailable` if the connection fails.
        """
        with self.channel.errors():
            body = await self.call.read()
        if not isinstance(body, bytes):
            return None
        return self.channel.decoded(self.method, body)
