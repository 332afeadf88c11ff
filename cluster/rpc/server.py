"""Serves RPC methods to other nodes: gRPC over mutual TLS, MessagePack, no generated code.

`cluster.daemon.roles.manager_role` has one `RpcServer` for as long as the node is a manager.

The order of calls:

1. Each service, such as `cluster.dispatcher` or `cluster.replication.peers`, adds its handlers with
   `handle`, `handle_stream` and `handle_duplex`, one for each method of `cluster.rpc.methods`.
2. Entering the server starts gRPC on a unix socket (`call_queue`), never on the network.
3. `cluster.rpc.multiplexer` passes connections of the public port to `serve_connection`, which
   relays each to such a socket until it ends (`cluster.rpc.unix_relay`).
4. The multiplexer is closed first. Leaving the server then ends the calls that still run.

What a handler can rely on:

- The caller's certificate was issued under an accepted root, is of this cluster, has not expired,
  and its role may call the method; `check_member` agrees (`cluster.rpc.authorization`). The handler
  gets the identity in that certificate.
- The request has the type of the method, and at most the size that the method allows. The caller
  has not reported more than managers can store (`cluster.rpc.write_limit`).
- It may raise any `ClusterError`: the caller's `cluster.rpc.channel` raises the same kind. Any
  other exception is logged here, and the caller learns only that the method failed. A
  `FatalStorageError` is raised again by `raise_fatal_error`, which the owner must run.

Each call is checked once, when it begins. So the owner of the server must call `end_streams_of`
when a node is removed or demoted. A renewed certificate and newly accepted roots hold for new
connections; existing ones stay as they are.

A client that fails to authenticate is logged with its address and the reason. gRPC does not report
a handshake that it refuses, so a TLS connection that ends at once, without a call, counts as one.
"""

import asyncio
import functools
import itertools
import math
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from typing import Any, Final, NoReturn

import grpc
import msgspec

from cluster.ca.credentials import NodeCredentials
from cluster.ca.identity import NodeIdentity, identity_of
from cluster.ca.revocation import not_a_manager, not_a_member
from cluster.errors import (
    ClusterError,
    FatalStorageError,
    InvalidArgument,
    NotLeader,
    PermissionDenied,
    Superseded,
    Unauthenticated,
)
from cluster.model.ids import NodeId
from cluster.model.units import MIB_BYTES, Timestamp
from cluster.rpc.authorization import check_caller
from cluster.rpc.call_queue import CallQueue
from cluster.rpc.connection_gate import ConnectionGate
from cluster.rpc.connection_limit import UnauthenticatedClient
from cluster.rpc.error_status import KIND_KEY, LEADER_KEY, LeaderRedirect, code_of, kind_of
from cluster.rpc.messages import RaftBatch
from cluster.rpc.methods import RAFT_MESSAGES, Method
from cluster.rpc.refusal_log import RefusalLog
from cluster.rpc.settings import CLOCK_KEY, CROWDED_SERVER_OPTIONS, SERVER_OPTIONS
from cluster.rpc.unix_relay import relay_to_unix
from cluster.rpc.write_limit import WriteLimit
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup

type Handler[Request, Response] = Callable[[NodeIdentity, Request], Awaitable[Response]]
type StreamHandler[Request, Response] = Callable[[NodeIdentity, Request], AsyncGenerator[Response]]
type DuplexHandler[Request, Response] = Callable[
    [NodeIdentity, AsyncIterator[Request]], AsyncGenerator[Response]
]

REFUSED_WITHIN_S: Final = 1.0
"""A connection that ends later without a call was not refused: its client ran into a timeout."""

HANDSHAKE_FAILED: Final = (
    "its connection ended before the first call, probably as a certificate is missing, expired or"
    " of another cluster: if it is your node, check the clocks of both hosts, and only if they are"
    " right leave on that node and join again; otherwise block the address in the firewall"
)

FEW_CONNECTIONS: Final = 32
"""Connections beyond this number pass the `connection_gate`, and their calls use a second queue."""

_CROWDED_S: Final = 600.0
"""How long new connections still use the second queue after there were that many. A follower's
connections end with their redirect, and each would otherwise make room for another connection in
the preferred queue, which Raft uses."""

_CACHED_IDENTITIES: Final = 16384  # enough for all nodes, since parsing a certificate is slow
_CLOCK_DIGITS: Final = 20
_ADDRESS_MARK: Final = "-from-"
"""Stands before the client's address in the name of a relayed connection."""

Context = grpc.aio.ServicerContext[bytes, bytes]


class RpcServer:
    """The methods that this manager serves to other nodes; an async context manager."""

    def __init__(
        self,
        credentials: NodeCredentials,
        *,
        clock: Clock,
        leader_addr: Callable[[], str],
        check_member: Callable[[NodeIdentity, str, Method[Any, Any]], None] | None = None,
        on_clock: Callable[[NodeIdentity, str, Timestamp], None] = lambda *_: None,
        judge_former: Callable[[NodeId, str, RaftBatch, Superseded], ClusterError] | None = None,
    ) -> None:
        """Prepare a server without methods.

        Args:
            credentials: a manager's; only members of the same cluster are served.
            clock: decides whether a certificate has expired.
            leader_addr: returns host:port of the leader, "" if unknown; sent with `NotLeader`.
            check_member: raises a `ClusterError` if the caller may not call the method according
                to the cluster's state. It gets the caller's identity, its certificate with the
                chain (PEM), and the method. Without it the certificate alone decides.
            on_clock: gets the identity, certificate and wall clock of each accepted caller that
                reports its time.
            judge_former: chooses the error to send when the Raft messages of a former manager are
                refused as `Superseded`.
        """
        self.credentials = credentials
        self._clock = clock
        self._leader_addr = leader_addr
        self._check_member = check_member
        self._on_clock = on_clock
        self._judge_former = judge_former
        self._cluster_id = self.credentials.identity.cluster_id
        self._accepted_roots = self.credentials.root_ca_pem
        # running streams of each node, and whether it called as a manager
        self._streams: dict[NodeId, dict[asyncio.Task[object], bool]] = {}
        self._ended: dict[asyncio.Task[object], ClusterError] = {}  # why a stream was ended
        self._refusals = RefusalLog(self._clock)
        self._written = WriteLimit()
        self._configuration = self._new_configuration()
        self._methods: dict[str, grpc.RpcMethodHandler[bytes, bytes]] = {}
        self._queues: dict[bool, CallQueue] = {}  # by whether it is the preferred one
        self._connections = 0
        self._crowded_until_s = -math.inf
        self._gate = ConnectionGate()
        # by the address that gRPC sees
        self._unauthenticated: dict[str, UnauthenticatedClient] = {}
        self._without_call: set[str] = set()
        self._numbers = itertools.count(1)
        self._fatal_errors: asyncio.Queue[Exception] = asyncio.Queue()

    def handle[Request, Response](
        self, method: Method[Request, Response], handler: Handler[Request, Response]
    ) -> None:
        """Have `handler` respond to calls of a method."""

        async def respond(body: bytes, context: Context) -> bytes:
            async with self._errors_sent(method, context):
                try:
                    caller, request = await self._admit(method, body, context)
                    return msgspec.msgpack.encode(await handler(caller, request))
                except Superseded as error:
                    raise self._error_for_superseded(method, body, context, error) from None

        self._methods[method.path] = grpc.unary_unary_rpc_method_handler(respond)

    def handle_stream[Request, Response](
        self, method: Method[Request, Response], handler: StreamHandler[Request, Response]
    ) -> None:
        """Have `handler`, an asynchronous generator, respond to calls of a streaming method."""

        async def respond(body: bytes, context: Context) -> None:
            async with self._errors_sent(method, context):
                caller, request = await self._admit(method, body, context)
                with self._tracked_stream(caller.node_id, as_manager=method.is_for_managers):
                    await _send_all(handler(caller, request), context)

        self._methods[method.path] = grpc.unary_stream_rpc_method_handler(respond)

    def handle_duplex[Request, Response](
        self, method: Method[Request, Response], handler: DuplexHandler[Request, Response]
    ) -> None:
        """Have `handler` respond to calls whose request is a stream as well.

        Requests are received as the handler takes them, so that a slow one slows the caller. They
        end when the caller has sent the last one, and also when the connection fails.
        """

        async def respond(bodies: AsyncIterator[bytes], context: Context) -> None:
            async with self._errors_sent(method, context):
                caller = self._admit_caller(method, context)
                requests = _requests_of(method, bodies)
                with self._tracked_stream(caller.node_id, as_manager=method.is_for_managers):
                    await _send_all(handler(caller, requests), context)

        self._methods[method.path] = grpc.stream_stream_rpc_method_handler(respond)

    async def catch_up(self) -> None:
        """Return when the connections and calls that have arrived so far have had their turn."""
        await self._gate.catch_up()
        async with TaskGroup() as group:
            for queue in self._queues.values():
                group.create_task(queue.catch_up())

    async def raise_fatal_error(self) -> NoReturn:
        """Wait until a handler has raised `FatalStorageError`, and raise that."""
        raise await self._fatal_errors.get()

    def replace_credentials(self, credentials: NodeCredentials) -> None:
        """Use a renewed certificate for new connections."""
        self.credentials = credentials
        self._configuration = self._new_configuration()

    def accept_roots(self, roots_pem: str) -> None:
        """Accept certificates under these roots on new connections."""
        if roots_pem != self._accepted_roots:
            self._accepted_roots = roots_pem
            self._configuration = self._new_configuration()

    def end_streams_of(self, node_id: NodeId, *, as_manager: bool = False) -> None:
        """End all streams to a node that is not a member any more.

        With `as_manager` only those of methods for managers, as the node was demoted.
        """
        why = not_a_manager(node_id) if as_manager else not_a_member(node_id)
        for task, was_manager in self._streams.get(node_id, {}).items():
            if task not in self._ended and (was_manager or not as_manager):
                self._ended[task] = why
                task.cancel()

    async def serve_connection(
        self, connection: socket.socket, client: UnauthenticatedClient, *, is_urgent: bool = False
    ) -> None:
        """Serve one connection of the public port until it ends.

        The client has authenticated with the first call that is accepted. A connection that
        `is_urgent`, as those between managers are, does not wait behind those of many nodes.
        """
        address = connection.getpeername()[0].partition("%")[0]
        now_s = self._clock.monotonic_s()
        if self._connections >= FEW_CONNECTIONS:
            self._crowded_until_s = now_s + _CROWDED_S
        is_preferred = is_urgent or now_s > self._crowded_until_s
        queue = await self._queue(is_preferred=is_preferred)
        if not is_preferred and not await self._gate.enter(connection, queue.catch_up):
            return
        name = f"{queue.name}-{next(self._numbers)}{_ADDRESS_MARK}{address}"
        seen_as = f"unix-abstract:{name}"
        self._unauthenticated[seen_as] = client
        self._without_call.add(seen_as)
        began_s = self._clock.monotonic_s()
        self._connections += 1
        try:
            await relay_to_unix(connection, f"\0{queue.name}", client, name=f"\0{name}")
            is_early = self._clock.monotonic_s() - began_s < REFUSED_WITHIN_S
            if is_early and seen_as in self._without_call:
                self._refusals.refused(address, HANDSHAKE_FAILED)
        finally:
            self._connections -= 1
            self._unauthenticated.pop(seen_as, None)
            self._without_call.discard(seen_as)

    async def __aenter__(self) -> RpcServer:
        await self._queue(is_preferred=True)
        return self

    async def __aexit__(self, *_: object) -> None:
        async with TaskGroup() as group:
            while self._queues:
                group.create_task(self._queues.popitem()[1].stop())

    async def _queue(self, *, is_preferred: bool) -> CallQueue:
        """Return a queue, which is started when it is first needed."""
        if is_preferred not in self._queues:  # its socket takes connections from here on
            options = SERVER_OPTIONS if is_preferred else CROWDED_SERVER_OPTIONS
            self._queues[is_preferred] = CallQueue(
                self._methods, lambda: self._configuration, lambda: self.credentials, options
            )
            await asyncio.shield(self._queues[is_preferred].server.start())
        return self._queues[is_preferred]

    async def _admit[Request, Response](
        self, method: Method[Request, Response], body: bytes, context: Context
    ) -> tuple[NodeIdentity, Request]:
        """Check the caller and decode its request; delay a node that writes too much."""
        caller = self._admit_caller(method, context)
        request = _decoded(method, body)
        if method.is_stored:
            now_s = self._clock.monotonic_s()
            pause_s = self._written.add(caller.node_id, method.service, len(body), now_s)
            if pause_s:
                await asyncio.sleep(pause_s)
        return caller, request

    def _admit_caller(self, method: Method[Any, Any], context: Context) -> NodeIdentity:
        """Check the caller and mark its connection as authenticated; log a refusal."""
        if self._without_call:
            self._without_call.discard(context.peer())
        try:
            caller = self._authenticate(method, context)
        except (PermissionDenied, Unauthenticated) as error:
            address = context.peer().partition(_ADDRESS_MARK)[2]
            self._refusals.refused(address, str(error))
            raise
        if self._unauthenticated:
            client = self._unauthenticated.pop(context.peer(), None)
            if client is not None:
                client.release()
        return caller

    def _authenticate(self, method: Method[Any, Any], context: Context) -> NodeIdentity:
        """Check the caller's certificate, report its clock to `on_clock`, and return who it is."""
        authenticated = context.auth_context()  # each call copies the certificates
        certificates = tuple(authenticated.get("x509_pem_cert", ()))
        if not certificates:
            raise Unauthenticated("the client sent no certificate")
        caller = _cached_identity_of(certificates[0])
        check_caller(caller, method, self._cluster_id, self._clock.now())
        if self._check_member is not None:
            # on a server the chain does not include the client's own certificate
            chain = tuple(authenticated.get("x509_pem_cert_chain", ()))
            self._check_member(caller, b"".join((certificates[0], *chain)).decode(), method)
        for key, value in context.invocation_metadata() or ():
            if key == CLOCK_KEY and value.isdigit() and len(value) <= _CLOCK_DIGITS:
                self._on_clock(caller, certificates[0].decode(), Timestamp(int(value)))
        return caller

    @contextmanager
    def _tracked_stream(self, node_id: NodeId, *, as_manager: bool) -> Iterator[None]:
        """Register the current task for `end_streams_of`, and raise the reason if that ends it."""
        task = asyncio.current_task()
        assert task is not None, "gRPC runs every call in a task"
        streams = self._streams.setdefault(node_id, {})
        streams[task] = as_manager
        try:
            yield
        except asyncio.CancelledError:
            why = self._ended.get(task)
            if why is None:
                raise
            task.uncancel()
            raise why from None
        finally:
            self._ended.pop(task, None)
            streams.pop(task, None)
            if not streams and self._streams.get(node_id) is streams:
                del self._streams[node_id]

    def _new_configuration(self) -> grpc.ServerCertificateConfiguration:
        credentials = self.credentials
        return grpc.ssl_server_certificate_configuration(
            [(credentials.key_pem.encode(), credentials.certificate_pem.encode())],
            self._accepted_roots.encode(),
        )

    def _error_for_superseded(
        self, method: Method[Any, Any], body: bytes, context: Context, error: Superseded
    ) -> ClusterError:
        """Return the error to send: `judge_former` chooses it for Raft messages, else `error`."""
        if self._judge_former is None or method is not RAFT_MESSAGES:
            return error
        pem = next(iter(context.auth_context()["x509_pem_cert"]))
        caller = _cached_identity_of(pem).node_id
        try:
            return self._judge_former(caller, pem.decode(), _decoded(RAFT_MESSAGES, body), error)
        except InvalidArgument as invalid:
            return invalid

    @asynccontextmanager
    async def _errors_sent(self, method: Method[Any, Any], context: Context) -> AsyncIterator[None]:
        """End a call with the status of the error that its handler raises."""
        try:
            yield
        except ClusterError as error:
            metadata = [(KIND_KEY, kind_of(error))]
            if isinstance(error, NotLeader):
                known = error.leader_addr if isinstance(error, LeaderRedirect) else ""
                metadata.append((LEADER_KEY, known or self._leader_addr()))
            await context.abort(code_of(error), str(error), tuple(metadata))
        except Exception as error:  # it must not end other calls
            if ExceptionGroup("", [error]).subgroup(FatalStorageError) is None:
                log.exception("RPC handler failed", method=method.name)
            else:
                self._fatal_errors.put_nowait(error)
            await context.abort(
                grpc.StatusCode.INTERNAL, f"{method.name} failed: see the log of the manager"
            )


async def _send_all(responses: AsyncGenerator[Any], context: Context) -> None:
    """Send each response of a stream, and then drop the reference to it.

    If gRPC itself iterated over the generator, it would keep a sent message in memory.
    """
    async with aclosing(responses):
        async for response in responses:
            try:
                await context.write(msgspec.msgpack.encode(response))
            except grpc.aio.BaseError:  # the call has ended
                return
            del response


def _decoded[Request](method: Method[Request, Any], body: bytes) -> Request:
    if len(body) > method.max_request_bytes:
        limit = f"{method.max_request_bytes // MIB_BYTES} MiB"
        raise InvalidArgument(f"{method.name}: the request exceeds the limit of {limit}")
    try:
        return msgspec.msgpack.decode(body, type=method.request)
    except (msgspec.DecodeError, RecursionError) as error:  # the latter if nested deeply
        raise InvalidArgument(f"{method.name}: invalid request: {error}") from error


async def _requests_of[Request](
    method: Method[Request, Any], bodies: AsyncIterator[bytes]
) -> AsyncIterator[Request]:
    with suppress(grpc.aio.BaseError):  # the call has ended
        async for body in bodies:
            yield _decoded(method, body)


@functools.lru_cache(maxsize=_CACHED_IDENTITIES)
def _cached_identity_of(certificate_pem: bytes) -> NodeIdentity:
    return identity_of(certificate_pem.decode())
