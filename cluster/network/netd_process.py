"""Runs `stack-netd`, the node's network process: plugin and control socket, DNS, network thread.

`cluster.daemon.netd_command` starts it. The networks themselves are in
`cluster.network.node_network`; the node's agent uses the control socket through
`cluster.engine.network_process`. The process needs neither a manager nor the engine to start: it
restores the stored networks first, and requests that arrive meanwhile wait. It stops without
changing the data plane.

The view is all that this node must know of the cluster's networks. A guard is a set of rules that
refuses a published port to all but its allowed sources. All changes of the kernel run in one
thread, the network thread.
"""

import asyncio
import contextlib
import functools
import random
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from cluster.engine.errors import EngineUnreachable
from cluster.errors import ClusterError, FatalStorageError, InvalidArgument, Unavailable
from cluster.model.messages.closed_ports import PortsOrder, PortsReport
from cluster.model.messages.diagnosis import (
    PROBE_S,
    BypassedFirewall,
    DiagnosisOrder,
    NetworkDiagnosis,
    ProbeDelays,
)
from cluster.model.messages.network_counters import NameCounts
from cluster.model.networks.encryption import NodeKey
from cluster.model.networks.network_view import SHORT_ID, NodeView
from cluster.model.networks.port_guard import ContainerGuards
from cluster.model.networks.reach import Reach
from cluster.network.balancing.half_open_connections import POLL_INTERVAL_S
from cluster.network.encryption.wireguard import CONTROL_SOCKET
from cluster.network.engine_listing import (
    Listing,
    bridge_networks,
    engine_listing,
    firewall_backend,
    has_ended,
    read_engine_state,
)
from cluster.network.firewall.fallback_rules import FallbackRules
from cluster.network.firewall.firewall_bypass import bypassed_firewalls, closed_ports
from cluster.network.http_socket import Request, Response, serving
from cluster.network.kernel.nftables import CHANGES_GROUP, RulesError, changes_only
from cluster.network.names.dns_server import DnsServer
from cluster.network.names.engine_outage import answer_without_engine
from cluster.network.node_network import NodeNetwork
from cluster.network.paths.node_check import NodeCheck, why_to_avoid
from cluster.network.paths.quality import ROUND_S
from cluster.network.paths.usable_view import reach_of
from cluster.network.plugin import Plugin
from cluster.network.probe import try_peers
from cluster.network.restart_mark import RestartMark
from cluster.runtime.log import log
from cluster.runtime.loop_watch import LoopWatch
from cluster.runtime.task_group import TaskGroup, results_of, wait_at_most
from cluster.system.netlink_socket import NETLINK_NETFILTER
from cluster.system.systemd import notify

VERIFY_INTERVAL_S: Final = 15.0
RETRY_INTERVAL_S: Final = 2.0
SWEEP_INTERVAL_S: Final = 60.0
REACH_WAIT_S: Final = 20.0  # well within the agent's timeout
RESTART_PAUSE_S: Final = 0.1
RULES_PAUSE_S: Final = 1.0
"""The least time between two checks of the engine's rules, which often change in bursts."""

_NOTIFICATION_BYTES: Final = 1 << 16  # the kernel sends less than that at once


class NetworkProcess:
    """All parts of `stack-netd`."""

    def __init__(
        self, *, state_dir: Path, control_socket: Path, plugin_socket: Path, engine_socket: Path
    ) -> None:
        self._state_dir = state_dir
        self._control_socket = control_socket
        self._plugin_socket = plugin_socket
        self._engine_socket = engine_socket
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="network")
        self._loop_watch = LoopWatch()
        self._restart_mark = RestartMark(control_socket)
        self._name_problems: dict[str, str] = {}
        self._names_lock = asyncio.Lock()  # two updates at once would both listen in a new network
        self._probes_lock = asyncio.Lock()  # a diagnosis goes on after its caller has given up
        self._unlisted_last_sweep = Listing(frozenset(), frozenset())
        # set when a call of the engine names a network that is unknown here
        self._must_adopt = asyncio.Event()
        self._has_applied = asyncio.Event()  # set after changes that may have started wireguard-go
        self._may_expect_keys = asyncio.Event()
        self._fallback = FallbackRules()
        self._have_rules_changed = asyncio.Event()  # those of the host, by any program
        self._must_verify = asyncio.Event()
        self._may_reach_differ = asyncio.Event()

    async def run(self, stop: asyncio.Event) -> None:
        """Run until `stop` is set.

        Raises:
            FatalStorageError: the stored state cannot be read.
            FailedPrecondition: a socket cannot be opened, or a library is missing.
        """
        network = await self._call(NodeNetwork, self._state_dir)
        try:
            async with TaskGroup() as tasks:
                await self._serve(network, tasks, stop)
        finally:
            await self._call(network.close)
            self._thread.shutdown()

    async def _serve(self, network: NodeNetwork, tasks: TaskGroup, stop: asyncio.Event) -> None:
        dns = DnsServer(tasks, random.SystemRandom())
        plugin = Plugin(network, self._thread)
        self._node_check = NodeCheck(functools.partial(_why_to_avoid, network))
        await self._update_names(network, dns)  # first: after a restart the namespaces still exist
        restored = tasks.create_task(self._restore(network, dns))

        control = functools.partial(self._control, network=network, dns=dns)

        async def handle_plugin_call(request: Request) -> Response:
            try:
                return await plugin.handle(request)
            finally:
                if network.state.is_partial:
                    self._must_adopt.set()

        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(serving(self._plugin_socket, handle_plugin_call))
            await stack.enter_async_context(serving(self._control_socket, control))
            stack.callback(dns.close)
            stack.callback(self._node_check.close)
            self._restart_mark.set()
            notify("READY=1")
            log.info("stack-netd is listening", plugin=str(self._plugin_socket))
            await restored
            for loop in (
                self._loop_watch.run(),
                self._verify(network, dns),
                self._probe_paths(network, dns),
                self._restore_guards(network),
                self._replace_lost_rules(network),
                self._sweep(network),
                self._adopt(network),
                self._restart_wireguard(network),
                self._follow_keys(network),
                answer_without_engine(self._engine_socket, network, dns, self._call),
            ):
                stack.callback(tasks.create_task(loop).cancel)
            await stop.wait()
            self._restart_mark.clear()

    async def _restore(self, network: NodeNetwork, dns: DnsServer) -> None:
        await self._call(network.plane.reconcile)
        await self._update_names(network, dns)

    async def _control(  # noqa: C901 - one case for each request
        self, request: Request, network: NodeNetwork, dns: DnsServer
    ) -> Response:
        match request.method, request.path:
            case "GET", "/_ping":
                return Response(HTTPStatus.OK, b'"OK"')
            case "GET", "/features":  # The stackd of 0.7.0 asks for this.
                return _json(["ingress-links"])
            case "PUT", "/view":
                view = _decoded(request, NodeView, "view")
                problems = await self._call(network.set_view, view)
                await self._update_names(network, dns)
                problems = {**self._name_problems, **problems}
                # The stackd of 0.7.0 reads `has_ipv6`.
                return _json({"revision": view.revision, "problems": problems, "has_ipv6": True})
            case "PUT", "/guards":
                guards = _decoded(request, ContainerGuards, "guards")
                await self._drop_guards(network)
                await self._call(network.plane.guards.guard, guards)
                return Response(HTTPStatus.OK, b"{}")
            case "GET", "/settled":
                await self._wait_settled(network)
                return Response(HTTPStatus.OK, b"{}")
            case "POST", "/reach":
                return _json(await self._next_reach(network, _decoded(request, Reach, "reach")))
            case "GET", "/view":
                return _json(network.state.view)
            case "GET" | "PUT", "/key":
                if request.method == "PUT":
                    await self._call(network.plane.set_key, _decoded(request, NodeKey, "key"))
                    self._has_applied.set()
                return _json(network.plane.underlay.key_status())
            case "POST", "/diagnosis":
                order = _decoded(request, DiagnosisOrder, "order")
                return _json(await self._diagnose(order, network))
            case "POST", "/closed-ports":
                asked = _decoded(request, PortsOrder, "order")
                closed = await asyncio.to_thread(closed_ports, asked.ports, asked.own_address)
                return _json(PortsReport(closed=closed))
            case "GET", "/status":
                status = await self._call(network.plane.status)
                status["names"] = {"queries": dns.queries, "problems": self._name_problems}
                return _json(status)
            case "GET", "/counters":
                counters = await self._call(network.plane.counters)
                named = (
                    replace(n, names=dns.counted.get(n.id, NameCounts())) for n in counters.networks
                )
                times = self._loop_watch.times()
                return _json(replace(counters, networks=tuple(named), loop_times=times))
            case _:
                known = "PUT /view, GET /settled, GET /view, GET /key, GET /status, GET /counters"
                message = f"unknown request: use {known} or POST /diagnosis"
                return _json({"message": message}, HTTPStatus.NOT_FOUND)

    async def _diagnose(self, order: DiagnosisOrder, network: NodeNetwork) -> NetworkDiagnosis:
        asked_s = time.monotonic()
        rng = random.SystemRandom()
        async with self._probes_lock:
            # The probes come first, as other nodes send theirs now.
            probes = await self._call(network.plane.open_probe, order)
            try:
                async with TaskGroup() as group:
                    bypassed = group.create_task(self._find_bypasses(order, network))
                    firewall = group.create_task(self._check_firewall(network))
                    orphans = group.create_task(self._call(network.plane.orphans))
                    began_s = time.monotonic()
                    tried = await results_of(try_peers(probe, order, rng) for probe in probes)
                    ended_s = time.monotonic() - max(result.extra_s for result in tried)
                status = await self._call(network.plane.status)
            finally:
                await self._call(network.plane.close_probe)
        problems = {**self._name_problems, **status["problems"]}
        plain, *encrypted = (
            NetworkDiagnosis(mtu=probe.mtu, peers=result.peers)
            for probe, result in zip(probes, tried, strict=True)
        )
        return replace(
            plain,
            encrypted=next(iter(encrypted), None),
            leftovers=orphans.result(),
            problems=problems,
            ports=tuple(status["ports"]),
            firewall=firewall.result(),
            bypassed=bypassed.result(),
            restarted_ago_s=self._restart_mark.restarted_ago_s(),
            delays=ProbeDelays(
                before_s=began_s - asked_s,
                during_s=max(0.0, ended_s - began_s - PROBE_S),
                after_s=time.monotonic() - ended_s,
            ),
        )

    async def _find_bypasses(
        self, order: DiagnosisOrder, network: NodeNetwork
    ) -> tuple[BypassedFirewall, ...]:
        disguised = await self._call(network.plane.disguised_ports)
        return await asyncio.to_thread(bypassed_firewalls, order, disguised)

    async def _check_firewall(self, network: NodeNetwork) -> tuple[str, ...]:
        backend = ""
        with contextlib.suppress(Unavailable, TimeoutError):  # the doctor reports the engine itself
            async with asyncio.timeout(PROBE_S):
                backend = await firewall_backend(self._engine_socket)
                await self._update_fallback()
        return tuple(await self._call(network.plane.check_firewall, backend))

    async def _drop_guards(self, network: NodeNetwork) -> None:
        """Drop the guards of containers that have ended by themselves."""
        with contextlib.suppress(Unavailable):
            for container_id in network.plane.guards.of_containers:
                if await has_ended(self._engine_socket, container_id):
                    await self._call(
                        network.plane.guards.guard, ContainerGuards(container_id=container_id)
                    )

    async def _wait_settled(self, network: NodeNetwork) -> None:
        """Return once the tasks that are withdrawn now have no half-open connections."""
        waiting = await self._call(network.plane.poll_half_open)
        while waiting:
            await asyncio.sleep(POLL_INTERVAL_S)
            waiting &= await self._call(network.plane.poll_half_open)

    async def _update_names(self, network: NodeNetwork, dns: DnsServer) -> None:
        """Give the view to the servers in the networks, and wake all that wait for a change."""
        self._has_applied.set()
        self._may_expect_keys.set()
        self._may_reach_differ.set()
        async with self._names_lock:
            if (view := network.plane.usable_view) is not None:
                self._name_problems = await dns.update(view)
                await self._node_check.update(view)

    async def _probe_paths(self, network: NodeNetwork, dns: DnsServer) -> None:
        while True:
            await asyncio.sleep(ROUND_S)
            if await self._call(network.plane.probe_paths):
                await self._update_names(network, dns)

    async def _next_reach(self, network: NodeNetwork, known: Reach) -> Reach:
        """Return this node's reach once it differs from the `known` one, or after a while."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REACH_WAIT_S):
                while _reach(network) == known:
                    self._may_reach_differ.clear()
                    await self._may_reach_differ.wait()
        return _reach(network)

    async def _verify(self, network: NodeNetwork, dns: DnsServer) -> None:
        """Check and repair the networks until cancelled, thoroughly in every second pass."""
        thoroughly = True
        while True:
            self._must_verify.clear()
            firewall = network.plane.firewall
            if firewall and firewall.awaits_engine:
                with contextlib.suppress(Unavailable):
                    # when the engine responds, it has created its rules
                    await firewall_backend(self._engine_socket)
                    await self._call(self._fallback.verify)
                    if not self._fallback.engine_uses_iptables:
                        await self._call(firewall.reset_policy)
            try:
                await self._call(functools.partial(network.plane.verify, thoroughly=thoroughly))
                await self._update_names(network, dns)
                await self._drop_guards(network)
            except FatalStorageError:
                raise
            except Exception:  # the data plane stays in place, and the next round retries
                log.exception("cannot verify the data plane")
            thoroughly = not thoroughly
            is_well = network.plane.is_reconciled and not self._name_problems
            firewall = network.plane.firewall
            is_well = is_well and not (firewall and firewall.awaits_engine)
            pause_s = VERIFY_INTERVAL_S if is_well else RETRY_INTERVAL_S
            await wait_at_most(pause_s, self._must_verify.wait())

    async def _replace_lost_rules(self, network: NodeNetwork) -> None:
        """Keep our rules in their places, and the fallback rules while the engine lacks its own."""
        while True:
            self._have_rules_changed.clear()
            await self._update_fallback()
            firewall = network.plane.firewall
            with contextlib.suppress(ClusterError, OSError):  # `_verify` reports it, and retries
                if firewall and await self._call(firewall.is_outdated):
                    self._must_verify.set()
            await asyncio.sleep(RULES_PAUSE_S)
            # The kernel reports no changes of legacy iptables.
            await wait_at_most(VERIFY_INTERVAL_S, self._have_rules_changed.wait())

    async def _update_fallback(self) -> None:
        try:
            if await self._call(self._fallback.verify):
                backend = await firewall_backend(self._engine_socket)
                bridges = await bridge_networks(self._engine_socket)
                if await self._call(self._fallback.follow_engine, backend, bridges):
                    self._must_verify.set()  # the rules of published ports are gone as well
        except EngineUnreachable:
            pass  # it adds its rules when it starts
        except (ClusterError, OSError) as error:
            log.warning("cannot check the engine's iptables rules", error=str(error))

    async def _restore_guards(self, network: NodeNetwork) -> None:
        """Check the guards of ports whenever the host's rules change, as when they are flushed."""
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
        with socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER) as changes:
            changes.bind((0, CHANGES_GROUP))
            while True:
                await wait_for_changed_rules(changes)
                self._have_rules_changed.set()
                with contextlib.suppress(RulesError, OSError):  # `_verify` reports it, and retries
                    await self._call(network.plane.guards.verify)

    async def _restart_wireguard(self, network: NodeNetwork) -> None:
        """Apply the view again as soon as `wireguard-go` ends; it is no child of this process."""
        while True:
            self._has_applied.clear()
            try:
                reader, writer = await asyncio.open_unix_connection(CONTROL_SOCKET)
            except OSError:
                await self._has_applied.wait()
                continue
            with contextlib.closing(writer), contextlib.suppress(OSError):
                await reader.read()
            await asyncio.sleep(RESTART_PAUSE_S)  # its device goes a moment later
            await self._call(network.plane.reconcile)

    async def _follow_keys(self, network: NodeNetwork) -> None:
        """Watch for the first use of keys that other nodes have announced."""
        while True:
            await self._may_expect_keys.wait()
            self._may_expect_keys.clear()
            with contextlib.suppress(ClusterError, OSError):  # `_verify` reports it, and retries
                while (pause_s := await self._call(network.plane.underlay.follow_keys)) is not None:
                    await wait_at_most(pause_s, self._may_expect_keys.wait())
                    self._may_expect_keys.clear()

    async def _sweep(self, network: NodeNetwork) -> None:
        """Remove endpoints and networks that the engine did not list twice in a row."""
        while True:
            await asyncio.sleep(SWEEP_INTERVAL_S)
            with contextlib.suppress(Unavailable):
                await self._sweep_once(network)

    async def _sweep_once(self, network: NodeNetwork) -> None:
        state = network.state
        endpoints = {key: known.engine_network for key, known in state.endpoints.items()}
        listed = await engine_listing(self._engine_socket)
        unlisted = listed.lacks(endpoints, frozenset(state.engine_networks))
        for endpoint_id in sorted(unlisted.endpoints & self._unlisted_last_sweep.endpoints):
            log.info("removed an orphaned endpoint", endpoint=endpoint_id[:SHORT_ID])
            await self._call(network.remove_endpoint, endpoint_id)
        for network_id in sorted(unlisted.networks & self._unlisted_last_sweep.networks):
            log.info("removed an orphaned engine network", network=network_id[:SHORT_ID])
            await self._call(network.remove_engine_network, network_id)
        self._unlisted_last_sweep = unlisted

    async def _adopt(self, network: NodeNetwork) -> None:
        """Complete the state from the engine whenever something may be missing."""
        while True:
            while network.state.is_partial:
                with contextlib.suppress(Unavailable):
                    await self._call(network.adopt, await read_engine_state(self._engine_socket))
                await asyncio.sleep(RETRY_INTERVAL_S)
            self._must_adopt.clear()
            await self._must_adopt.wait()

    async def _call(self, act: Any, *arguments: Any) -> Any:
        """Run a function in the network thread, and return its result."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, act, *arguments)


async def wait_for_changed_rules(changes: socket.socket) -> None:
    """Read the notifications of nftables until one calls for a check, and drop the later ones.

    From release 28 on, the engine changes the table raw for each container. That table has none of
    the rules that are checked, and each check runs iptables three times.
    """
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):  # all are read, or there were too many
        while changes_only("raw", await loop.sock_recv(changes, _NOTIFICATION_BYTES)):
            pass
        while changes.recv(1):
            pass


def _reach(network: NodeNetwork) -> Reach:
    view = network.state.view
    return Reach() if view is None else reach_of(view, network.plane.watch.seen)


def _why_to_avoid(network: NodeNetwork, entry: int) -> str:
    view = network.state.view
    watch = network.plane.watch
    assert view is not None  # the check is served only in a network of the view
    return why_to_avoid(view, watch.seen, entry, is_told_down=watch.is_told_down)


def _decoded[T](request: Request, kind: type[T], what: str) -> T:
    with InvalidArgument.wraps(what, msgspec.DecodeError):
        return msgspec.json.decode(request.body, type=kind)


def _json(value: Any, status: int = HTTPStatus.OK) -> Response:
    return Response(status, msgspec.json.encode(value))
