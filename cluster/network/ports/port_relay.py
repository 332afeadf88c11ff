"""Relays the IPv6 clients of published ports to tasks, so that the host need not forward IPv6.

`cluster.network.ports.ingress` has one `PortRelay` and gives it sockets of the host. The relay's
thread is in the ingress namespace. There it connects to the port's own chain, so that tasks are
chosen and drained as for IPv4 clients; they see the node's address. A task that has an IPv6 address
is called from the client's own address instead, unless it refuses that. `port_guards` has judged a
client before it arrives here; while its rules are missing, a guarded port takes no new clients.

The relay holds no bytes of a stream: it takes from one socket only what the other has accepted.

The chain of a port is the nftables chain that selects a task. A guarded port is open only to
certain sources. A flow is the UDP traffic of one client to one address and port.
"""

import asyncio
import contextlib
import ipaddress
import socket
import struct
import threading
import time
from collections import Counter, OrderedDict
from collections.abc import Coroutine, Iterator, Mapping
from concurrent.futures import Future
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec

from cluster.network.device_names import UPLINK_INSIDE_ADDRESS
from cluster.network.kernel import namespaces
from cluster.network.kernel.nftables import has_table
from cluster.network.ports.port_guard_rules import GUARD_TABLE
from cluster.network.shares import OverShareError, Shares
from cluster.runtime.log import log
from cluster.system.netlink_socket import NETLINK_NETFILTER, NetlinkSocket
from cluster.system.open_files import is_reserved

MAX_CONNECTIONS: Final = 8192
MAX_CONNECTIONS_OF_CLIENT: Final = 2048
"""A client is a /64 network, which is what one machine usually has."""
MAX_FLOWS: Final = 2048
"""At this limit, a new flow replaces the longest silent flow of the stack with the most flows."""

FLOW_TIMEOUT_S: Final = 120.0  # as conntrack's for a stream of datagrams
CONNECT_TIMEOUT_S: Final = 10.0
DIRECT_TIMEOUT_S: Final = 1.5
"""A task that has not answered over IPv6 by then, one lost packet included, is tried over IPv4."""
REFUSAL_MEMORY_S: Final = 2.0
"""How long a task that has refused IPv6 is not asked again: kernels limit their ICMP errors."""
ACCEPT_PAUSE_S: Final = 0.1
KEEPALIVE_S: Final = 120
CHECK_INTERVAL_S: Final = 30.0
"""How often a connection is checked for a closed socket that the relay is not reading from."""
LAST_BYTES_TIMEOUT_S: Final = 60.0
"""After one end has closed, how long the other end may stall in taking the remaining bytes."""
_TCP_NOTSENT_LOWAT: Final = 25  # of <linux/tcp.h>; the packages' interpreter lacks the name

UNSENT_BYTES: Final = 1 << 17
"""What the kernel queues for a slow reader; it would be megabytes."""

_BATCH: Final = 32  # datagrams of one socket, before the others get their turn
_RESET: Final = struct.pack("ii", 1, 0)  # SO_LINGER: on, zero seconds
_TCP_CLOSE: Final = b"\x07"  # the first byte of TCP_INFO
_IP_MTU_DISCOVER: Final = 10  # of linux/in.h
_IPV6_TRANSPARENT: Final = 75  # of linux/in6.h
_BUFFER_BYTES: Final = 1 << 18  # the most that is passed on in one step
_ANCILLARY_BYTES: Final = 64  # room for the in6_pktinfo of a datagram
_CLIENT_PREFIX_BYTES: Final = 8  # a /64
_EXPIRY_CHECKS: Final = 4  # how often flows are checked within `FLOW_TIMEOUT_S`
_UNANSWERED_BYTES: Final = 1 << 12
"""A flow keeps about this much of its first datagrams, in case its task refuses IPv6."""

Address = tuple[Any, ...]

_FlowKey = tuple[socket.socket, Address, bytes]
"""The listener, the client, and the address that the client has called, as an in6_pktinfo."""


class Target(NamedTuple):
    """Where a socket's clients go: `port` of the routing mesh, or to `tasks` over IPv6.

    `tasks` has an entry for each serving task, "" if that has no IPv6 address.
    """

    port: int
    target_port: int = 0
    tasks: tuple[str, ...] = ()
    stack: str = ""
    is_guarded: bool = False


class PortRelay:
    """The relay's thread; it ends with `close`, and so do its connections."""

    def __init__(self, namespace: str) -> None:
        """Start the thread in the ingress namespace."""
        self._loop = asyncio.new_event_loop()
        self._work: set[asyncio.Task[None]] = set()
        self._listeners: dict[socket.socket, asyncio.Task[None]] = {}
        self._targets: Mapping[socket.socket, Target] = {}
        self._turns: Counter[socket.socket] = Counter()
        self._refused: dict[tuple[str, int, int], float] = {}  # when; by task, port, kind
        self._connections = Shares()
        self._of_clients: WeakValueDictionary[bytes, Shares] = WeakValueDictionary()  # by /64
        self._flows_of_stacks: Counter[str] = Counter()
        self._flows: OrderedDict[_FlowKey, _Flow] = OrderedDict()  # the longest silent first
        self._buffer = memoryview(bytearray(_BUFFER_BYTES))
        self._over_limit = 0
        self._direct: dict[socket.socket, str] = {}  # connections over IPv6, with their task
        self._tasks: frozenset[str] = frozenset()
        entered: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, args=(namespace, entered), daemon=True)
        self._thread.start()
        entered.result()
        self._host = NetlinkSocket(NETLINK_NETFILTER)

    def serve(self, targets: Mapping[socket.socket, Target], tasks: frozenset[str]) -> None:
        """Serve exactly these listening sockets; the caller may close others afterwards.

        `tasks` are the IPv6 addresses of all tasks that have not ended.
        """
        if (targets, tasks) != (self._targets, self._tasks):
            asyncio.run_coroutine_threadsafe(self._serve(targets, tasks), self._loop).result()

    def close(self) -> None:
        """End all connections and the thread."""
        asyncio.run_coroutine_threadsafe(_cancel(self._work), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._host.close()
        self._loop.close()

    def _run(self, namespace: str, entered: Future[None]) -> None:
        with contextlib.ExitStack() as stack:
            try:
                stack.enter_context(namespaces.inside(namespace))
                # Else a busy port soon has all source ports waiting for their reuse.
                namespaces.write_sysctls("", {("net", "ipv4", "tcp_tw_reuse"): 1})
            except OSError as error:
                self._loop.close()
                entered.set_exception(error)
                return
            entered.set_result(None)
            self._loop.run_forever()

    async def _serve(self, targets: Mapping[socket.socket, Target], tasks: frozenset[str]) -> None:
        await _cancel({self._listeners.pop(s) for s in self._listeners.keys() - targets.keys()})
        self._targets = targets
        self._tasks = tasks
        for inner in [inner for inner, task in self._direct.items() if task not in tasks]:
            # The task has ended. These timeouts make its connection fail within seconds, while what
            # the task has sent can still be read.
            for option in (socket.TCP_KEEPINTVL, socket.TCP_KEEPIDLE, socket.TCP_USER_TIMEOUT):
                inner.setsockopt(socket.IPPROTO_TCP, option, 1)
        self._turns = Counter({listener: self._turns[listener] for listener in targets})
        self._refused.clear()
        for listener in targets.keys() - self._listeners.keys():
            is_stream = listener.type == socket.SOCK_STREAM
            serving = self._accept(listener) if is_stream else self._receive(listener)
            self._listeners[listener] = self._start(serving)
        for (listener, _, _), flow in list(self._flows.items()):
            if flow.task and flow.task not in targets[listener].tasks:
                self._end_flow(flow)  # its next datagram goes to another task

    def _start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        # No task group: it would end all connections for the failure of one.
        task = self._loop.create_task(work)
        self._work.add(task)
        task.add_done_callback(self._work.discard)
        return task

    def _next_task(self, listener: socket.socket, client: Address) -> str:
        """Advance the round-robin and return the next task's IPv6 address, "" to use IPv4."""
        target = self._targets[listener]
        if not target.tasks:
            return ""
        source = ipaddress.IPv6Address(client[0])
        if source.is_loopback or source.is_link_local:  # no task could answer these
            return ""
        self._turns[listener] += 1
        task = target.tasks[self._turns[listener] % len(target.tasks)]
        refused_at = self._refused.get((task, target.target_port, listener.type))
        is_refusing = refused_at is not None and time.monotonic() - refused_at < REFUSAL_MEMORY_S
        return "" if is_refusing else task

    # ---- TCP

    async def _accept(self, listener: socket.socket) -> None:
        while True:
            await _wait_ready(listener)
            try:
                connection, client = listener.accept()
            except BlockingIOError, ConnectionError:
                continue
            except OSError:  # no descriptor is left
                await asyncio.sleep(ACCEPT_PAUSE_S)
                continue
            task = self._next_task(listener, client)
            self._start(self._relay(connection, client, self._targets[listener], task))

    async def _relay(
        self, connection: socket.socket, client: Address, target: Target, task: str
    ) -> None:
        ends = [connection]
        is_complete = False
        network = ipaddress.IPv6Address(client[0]).packed[:_CLIENT_PREFIX_BYTES]
        of_client = self._of_clients.setdefault(network, Shares())
        limit = 0 if is_reserved(connection.fileno()) else MAX_CONNECTIONS
        try:
            async with (
                of_client.place(target.stack, MAX_CONNECTIONS_OF_CLIENT),
                self._connections.place(target.stack, limit),
            ):
                inner = await self._connect(client, target, task)
                ends.append(inner)
                if inner.family == socket.AF_INET6:
                    self._direct[inner] = task
                await self._carry(ends)
            is_complete = True
        except OverShareError:
            self._over_limit += 1
            if self._over_limit.bit_count() == 1:  # at each power of two, so ever more seldom
                facts = {"stack": target.stack, "client": client[0], "refused": self._over_limit}
                log.warning("too many IPv6 connections", **facts)
        except OSError:
            pass  # the other end learns it by a reset
        finally:
            for end in ends:
                self._direct.pop(end, None)
                if is_complete:
                    end.close()
                else:
                    _reset(end)

    async def _connect(self, client: Address, target: Target, task: str) -> socket.socket:
        """Connect to `task` over IPv6; without a task, or if that fails, connect over IPv4."""
        if task:
            try:
                return await self._connected(client, target, task, DIRECT_TIMEOUT_S)
            except OSError:
                self._refused[task, target.target_port, socket.SOCK_STREAM] = time.monotonic()
        return await self._connected(client, target, "", CONNECT_TIMEOUT_S)

    async def _connected(
        self, client: Address, target: Target, task: str, timeout_s: float
    ) -> socket.socket:
        with _task_socket(self._host, socket.SOCK_STREAM, client, target, task) as (inner, place):
            async with asyncio.timeout(timeout_s):
                await self._loop.sock_connect(inner, place)
            return inner

    async def _carry(self, ends: list[socket.socket]) -> None:
        """Pass bytes on until both ends have finished, or one is gone and all it sent is passed on.

        So a client cannot keep a connection that its server has given up.
        """
        for end in ends:
            end.setblocking(False)  # noqa: FBT003 - the library's signature
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            end.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
            end.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, UNSENT_BYTES)
        pumps = {self._loop.create_task(self._pump(*way)): way for way in (ends, ends[::-1])}
        try:
            while True:
                done, pending = await asyncio.wait(
                    pumps, timeout=CHECK_INTERVAL_S, return_when=asyncio.FIRST_EXCEPTION
                )
                for pump in done:
                    pump.result()
                if not pending:
                    return
                for pump, (source, sink) in pumps.items():
                    if source.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) == _TCP_CLOSE:
                        if pump in done:
                            return
                        limit_ms = int(LAST_BYTES_TIMEOUT_S * 1000)
                        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)
        finally:
            await _cancel(set(pumps))

    async def _pump(self, source: socket.socket, sink: socket.socket) -> None:
        """Copy one direction of a connection, and consume only the bytes that `sink` accepts."""
        while True:
            await _wait_ready(source)
            try:
                size = source.recv_into(self._buffer, 0, socket.MSG_PEEK)
            except BlockingIOError:
                continue
            if not size:
                sink.shutdown(socket.SHUT_WR)
                return
            sent = 0
            try:
                sent = sink.send(self._buffer[:size])
            except BlockingIOError:
                pass
            except OSError:
                return  # the opposite pump passes on what the sink has said before its reset
            if sent:
                source.recv_into(self._buffer, sent, socket.MSG_TRUNC)
            if sent < size:
                await _wait_ready(sink, to_write=True)

    # ---- UDP

    async def _receive(self, listener: socket.socket) -> None:
        self._loop.add_reader(listener, self._from_clients, listener)
        try:
            while True:
                await asyncio.sleep(FLOW_TIMEOUT_S / _EXPIRY_CHECKS)
                self._end_silent_flows()
        finally:
            self._loop.remove_reader(listener)
            for flow in [flow for key, flow in self._flows.items() if key[0] is listener]:
                self._end_flow(flow)

    def _end_silent_flows(self) -> None:
        expired_before = time.monotonic() - FLOW_TIMEOUT_S
        while self._flows:
            oldest = next(iter(self._flows.values()))
            if oldest.used_at >= expired_before:
                break
            self._end_flow(oldest)

    def _from_clients(self, listener: socket.socket) -> None:
        for _ in range(_BATCH):
            try:
                size, notes, _, client = listener.recvmsg_into([self._buffer], _ANCILLARY_BYTES)
            except OSError:
                return
            _level, _kind, pktinfo = notes[0]
            called = pktinfo[:16] + bytes(4)  # in6_pktinfo: the address; any device
            key = listener, client, called
            with contextlib.suppress(OSError):  # lost, as datagrams may be
                flow = self._flows.get(key) or self._new_flow(
                    key, self._next_task(listener, client)
                )
                self._to_task(flow, self._buffer[:size])

    def _new_flow(self, key: _FlowKey, task: str) -> _Flow:
        if len(self._flows) >= MAX_FLOWS:
            ((largest, _),) = self._flows_of_stacks.most_common(1)
            self._end_flow(next(flow for flow in self._flows.values() if flow.stack == largest))
        listener, client, _ = key
        target = self._targets[listener]
        with _task_socket(self._host, socket.SOCK_DGRAM, client, target, task) as (inner, place):
            if is_reserved(inner.fileno()):
                raise OSError("no descriptor is left")
            inner.connect(place)
        flow = _Flow(key, inner, target.stack, task, unanswered=[] if task else None)
        self._flows[key] = flow
        self._flows_of_stacks[flow.stack] += 1
        self._loop.add_reader(inner, self._from_task, flow)
        return flow

    def _to_task(self, flow: _Flow, datagram: bytes | memoryview) -> None:
        self._touch(flow)
        if flow.unanswered is not None and sum(map(len, flow.unanswered)) < _UNANSWERED_BYTES:
            flow.unanswered = [*flow.unanswered[-_BATCH:], bytes(datagram)]
        try:
            flow.inner.send(datagram)
        except BlockingIOError:
            pass
        except OSError:
            self._on_refusal(flow)

    def _from_task(self, flow: _Flow) -> None:
        listener, client, called = flow.key
        for _ in range(_BATCH):
            try:
                size = flow.inner.recv_into(self._buffer)
            except BlockingIOError:
                return
            except OSError:
                self._on_refusal(flow)
                return
            flow.unanswered = None
            self._touch(flow)
            source = [(socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, called)]
            with contextlib.suppress(OSError):
                listener.sendmsg([self._buffer[:size]], source, 0, client)

    def _on_refusal(self, flow: _Flow) -> None:
        """End a flow; if it used IPv6, send its unanswered datagrams again over IPv4."""
        self._end_flow(flow)
        if flow.task:
            listener, _, _ = flow.key
            port = self._targets[listener].target_port
            self._refused[flow.task, port, socket.SOCK_DGRAM] = time.monotonic()
            with contextlib.suppress(OSError):
                inner = self._new_flow(flow.key, "").inner
                for datagram in flow.unanswered or ():
                    inner.send(datagram)

    def _touch(self, flow: _Flow) -> None:
        flow.used_at = time.monotonic()
        self._flows.move_to_end(flow.key)

    def _end_flow(self, flow: _Flow) -> None:
        del self._flows[flow.key]
        self._flows_of_stacks -= {flow.stack: 1}
        self._loop.remove_reader(flow.inner)
        flow.inner.close()


class _Flow(msgspec.Struct, eq=False):
    """The datagrams of one client to one address and port of the host."""

    key: _FlowKey
    inner: socket.socket
    stack: str
    task: str
    unanswered: list[bytes] | None  # datagrams sent over IPv6, until the task first answers
    used_at: float = msgspec.field(default_factory=time.monotonic)


@contextlib.contextmanager
def _task_socket(
    host: NetlinkSocket, kind: int, client: Address, target: Target, task: str
) -> Iterator[tuple[socket.socket, Address]]:
    """Yield a new socket and where to connect it; it is closed if the context fails."""
    if target.is_guarded and not has_table(host, "inet", GUARD_TABLE):
        raise PermissionError("the rules that check the client are missing")
    inner = socket.socket(socket.AF_INET6 if task else socket.AF_INET, kind | socket.SOCK_NONBLOCK)
    try:
        if task:
            inner.setsockopt(socket.IPPROTO_IPV6, _IPV6_TRANSPARENT, 1)
            inner.bind((client[0], 0))
        elif kind == socket.SOCK_DGRAM:
            inner.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, 0)  # large ones are fragmented
        yield inner, (task, target.target_port) if task else (UPLINK_INSIDE_ADDRESS, target.port)
    except BaseException:
        inner.close()
        raise


async def _wait_ready(watched: socket.socket, *, to_write: bool = False) -> None:
    loop = asyncio.get_running_loop()
    is_ready = asyncio.Event()
    descriptor = watched.fileno()
    watch = loop.add_writer if to_write else loop.add_reader
    unwatch = loop.remove_writer if to_write else loop.remove_reader
    watch(descriptor, is_ready.set)
    try:
        await is_ready.wait()
    finally:
        unwatch(descriptor)


async def _cancel(tasks: set[asyncio.Task[None]]) -> None:
    ending = list(tasks)
    for task in ending:
        task.cancel()
    if ending:
        await asyncio.wait(ending)
    for task in ending:
        if not task.cancelled() and not isinstance(task.exception(), OSError):
            task.result()


def _reset(end: socket.socket) -> None:
    with contextlib.suppress(OSError):
        end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
    end.close()
