"""The cluster of `data_simulation`: the real ``stack``, API and leader in one thread.

A command runs as it was typed. Its requests go to the real routes, and whenever it waits, the
leader and the hosts (`data_hosts`) run in virtual time. Only consensus, heartbeats and sockets are
left out.
"""

import asyncio
import functools
import gc
import hashlib
import io
import logging
import math
import os
import tempfile
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qsl

from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.error_response import JSON, error_response
from cluster.api.local_node import RestoreRequest
from cluster.api.request import ApiRequest
from cluster.api.routing import RouteTable
from cluster.api.serving.request_handler import CORE_ROUTES
from cluster.api.versions import NEWEST
from cluster.control.controller import Controller
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.membership import cluster_init
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.roles.leader_duties import all_reconcilers
from cluster.dispatcher import restarts
from cluster.dispatcher.leader_term import LeaderTerm
from cluster.dispatcher.node_status import DOWN_MESSAGE
from cluster.dispatcher.volume_reports import ReportedVolumes
from cluster.errors import ClusterError, NoLeader, NotFound, NotLeader, Unavailable
from cluster.executor.fills import volume_files
from cluster.features.backups.leader import recovery, runs
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.preview_data import PreviewData
from cluster.features.backups.routes.node_loss import MeasuredUse
from cluster.features.backups.rules.groups import with_backups
from cluster.features.previews import leader as preview_leader
from cluster.features.registry.storage.replication import ImageReplication
from cluster.features.run.leader import RunLeases
from cluster.features.volumes import steps
from cluster.features.volumes.leader import transfers
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.node import directories
from cluster.model.ids import NodeId, TaskId
from cluster.model.messages import node_paths
from cluster.model.nodes.node import ManagerStatus, Node
from cluster.model.tasks.task import ONE_OFF, Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes import volume_recovery
from cluster.rpc.messages import SessionRequest, TaskStatusUpdate
from cluster.runtime.extension_point import ExtensionPoint
from cluster.store.migrations import migrate
from cluster.store.state import ClusterState
from stack.cli.main import run
from stack.cli.projects import project_paths
from stack.console import command_context
from stack.console.command_context import consent_of
from stack.console.output import deploy_output
from stack.deploy.poller import Poller
from stack.deploy.waiting.converge import converge
from stack.engine import connection, own_node
from stack.engine.client import EngineClient
from stack.engine.early_responses import Answer, Request
from stack.engine.endpoint import Endpoint
from stack.engine_api.losses import NO_CONSENT, Consent
from stack.features.run import commands as run_command
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.simulation.data_containers import Container, essence_of
from tests.simulation.data_exchanges import ExchangeJudge
from tests.simulation.data_hosts import Host
from tests.simulation.data_ledger import Content, Ledger
from tests.simulation.data_programs import Writer
from tests.simulation.data_requests import STEP_S, HostRequests
from tests.support.captured_logs import Event, diverted_logs
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import VirtualClock
from tools.support.builders import make_node
from tools.support.identities import cluster_object

DOWN_AFTER_S = 4.0
PATIENCE_S = 900.0
POLL_S = 2.0
"""Commands and the leader's loops look so seldom, which makes a seed cheap."""

_ROUTES = RouteTable((*CORE_ROUTES, *(route for one in FEATURES for route in one.routes)))
_CAPABILITIES = (ONE_OFF, node_paths.FEATURE, steps.TAKES_OVER)


class DataCluster:
    """Hosts, of which the last one is the manager; `running` must surround all use."""

    def __init__(self, stops_s: Mapping[str, float]) -> None:
        """Make a host for each name, with the time that its containers take to stop."""
        self.loop = _Loop()
        self.clock = _Clock(self.loop)
        self.new_id = counting_ids()
        self.ledger = Ledger(stops_s)
        self.seen: Counter[str] = Counter()
        self.errors: list[BaseException] = []  # that nobody has expected
        self.on_restored: Callable[[str, str], None] = lambda *_: None  # a volume, and its host
        self.on_backup: Callable[[str, str], None] = lambda *_: None  # the same, of its receiver
        self.on_assigned: Callable[[Host, Task], None] = lambda *_: None
        self.on_start: Callable[[Container], None] = lambda *_: None
        # A host removes a volume, or gives it the content of a backup.
        self.is_user_restoring = False
        self.on_prepared: Callable[[str], None] = lambda _: None  # the host of an exchange
        self.exchanges = ExchangeJudge(self.ledger)
        self.on_change: Callable[[str, str, Content | None], None] = lambda *_: None
        self.image_volumes: Mapping[str, Sequence[str]] = {}  # by the name of an image
        self.look_s = 0.1  # how long a host takes to notice that a volume holds something else
        self.hostname = "laptop"  # of the machine on which commands are typed
        self.root = Path()  # of all real files, while it runs
        self.hosts = {name: Host(self, name, stop_s) for name, stop_s in stops_s.items()}
        self.manager = list(self.hosts.values())[-1]
        self.leader: Leader | None = None
        self._interrupt_at_s = math.inf
        self._is_watched = False  # the user has a finger on Ctrl-C
        self._node = _Manager(self)
        self._use_store(MemoryStore(cluster_object(), *map(self._node_of, self.hosts.values())))
        parts: Any = {"engine": _Engine(), "events": None, "group": self.loop}
        self._context = RequestContext(
            node=self._node, clock=self.clock, new_id=self.new_id, **parts
        )

    @property
    def state(self) -> ClusterState:
        return self.store.view()

    def host_of(self, node_id: NodeId) -> Host | None:
        return next((one for one in self.hosts.values() if one.node_id == node_id), None)

    def is_calm(self) -> bool:
        """Whether all hosts are members that are ready for tasks, and report in time."""
        is_late = any(one.delays_statuses or one.delays_volumes for one in self.hosts.values())
        are_ready = all(node.accepts_tasks for node in self.state.nodes)
        return are_ready and not is_late and all(one.leader for one in self.hosts.values())

    def is_current(self, container: Container) -> bool:
        """Whether a container is a wanted one of a service, with that service's present spec."""
        task = self.state.task(container.task.id)
        service = self.state.service(container.task.service_id)
        if task is None or service is None or not task.is_wanted:
            return False
        return essence_of(task.spec) == essence_of(service.spec.task_template)

    def settled_containers(self) -> list[tuple[Host, Container]]:
        """Return all containers if they are current and no task is missing, and otherwise none."""
        running = [(host, one) for host in self.hosts.values() for one in host.running()]
        wanted = {task.id for task in self.state.tasks if task.is_wanted}
        are_current = all(host.leader and self.is_current(one) for host, one in running)
        return running if are_current and wanted == {one.task.id for _, one in running} else []

    @contextmanager
    def running(self) -> Iterator[None]:
        """Connect ``stack`` and the clock to this cluster, and run it."""
        with ExitStack() as stack:
            self.root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="simulation")))
            for owner, name, value in self._stand_ins():
                stack.callback(setattr, owner, name, getattr(owner, name))
                setattr(owner, name, value)
            stack.enter_context(diverted_logs(self._note_logged, logging.ERROR))
            stack.callback(gc.set_threshold, *gc.get_threshold())
            gc.set_threshold(100_000)
            stack.callback(self._close)
            for host in self.hosts.values():
                self.spawn(host.run())
            self.elect()
            self.run_for(0.5)
            yield

    def _stand_ins(self) -> Iterable[tuple[object, str, object]]:
        """Return what is replaced while the cluster runs: sockets, clocks, threads, and what is slow."""
        time = SimpleNamespace(sleep=self._poll, monotonic=self.loop.time, time_ns=self.clock.now)
        return (
            (command_context, "new_client", lambda ctx: _Client(self, consent_of(ctx))),
            (own_node, "socket", SimpleNamespace(gethostname=lambda: self.hostname)),
            (connection, "time", time),
            (deploy_output, "time", time),
            (project_paths, "time", time),
            (run_command, "time", time),
            (volume_files, "time", time),
            (Poller.__new__, "__defaults__", (self.loop.time, self._poll, lambda: None)),
            (converge, "__defaults__", (Poller(self.loop.time, self._poll),)),
            (run_command, "_renew", lambda *_: None),
            (directories, "in_thread", asyncio.to_thread),
            (directories, "write_out", lambda _: None),
            (hashlib, "scrypt", _cheap_scrypt),
            (os, "fsync", lambda _: None),
            (preview_leader, "_PERIOD_S", POLL_S),
            (recovery, "LOOK_S", 2 * POLL_S),
            (runs, "LOOK_EVERY_S", 2 * POLL_S),
            (transfers, "_PAUSE_S", POLL_S / 4),
        )

    def writer(self, line: bytes) -> Writer:
        return Writer(line, self.clock.now())

    # -- what a user does --------------------------------------------------------------------

    def type(self, arguments: Sequence[str], patience_s: float = PATIENCE_S) -> tuple[int, str]:
        """Run ``stack``, and press Ctrl-C if it takes too long; return its exit code and output."""
        self._interrupt_at_s = self.loop.time() + patience_s
        printed = io.StringIO()
        with redirect_stdout(printed), redirect_stderr(printed):
            code = run(list(arguments))
        self._interrupt_at_s = math.inf
        return code, printed.getvalue()

    def type_and_interrupt(self, arguments: Sequence[str], after_s: float) -> tuple[int, str]:
        """Run ``stack``, and press Ctrl-C within one of the leader's steps after a time."""
        self._is_watched = True
        try:
            return self.type(arguments, after_s)
        finally:
            self._is_watched = False

    def restore(self, backup: ClusterState, host: Host) -> None:
        """Make a host the only manager of the cluster in a backup."""
        self.lose_leader()
        host.power_off()  # it leaves the former cluster
        host.containers.clear()
        membership, _, state = cluster_init.restore_cluster(
            backup,
            RestoreRequest(passphrase="", keep_root=True),
            NodeAddresses("0.0.0.0:2377", "10.0.0.1", "10.0.0.1:2377"),
            self.clock,
            self.new_id,
            FEATURES,
        )
        for one in self.hosts.values():
            one.has_reported = False
            for container in one.running():
                container.has_outlived_cluster = True
        host.node_id, self.manager = membership.node_id, host
        store = MemoryStore()
        store._committed = store._head = state
        self._use_store(store)
        self.elect()

    def join(self, host: Host) -> None:
        """Let a host that is in no cluster join as a new node, with what its disk has."""
        host.containers.clear()
        host.node_id = NodeId(self.new_id())
        node = make_node(host.node_id, state="unknown")
        self.store.put(replace(node, description=None))
        host.is_gone, host.is_connected = False, True
        host.wake.set()

    # -- what happens ------------------------------------------------------------------------

    def run_for(self, seconds: float) -> None:
        self.loop.call_later(seconds, self.loop.stop)
        self.loop.run_forever()

    def cut(self, host: Host) -> None:
        host.is_connected = host.has_outage = False
        host.lose_session()
        if self.leader is not None:
            self.leader.expect(host.node_id)

    def lose_leader(self) -> None:
        leader, self.leader = self.leader, None
        self.store.is_leader = False
        for host in self.hosts.values():
            host.lose_session()
        for task in leader.tasks if leader is not None else ():
            task.cancel()

    def elect(self) -> None:
        if self.leader is None:
            self.store.is_leader = True
            self.leader = Leader(self)

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = self.loop.create_task(work)
        task.add_done_callback(self._note_end)
        return task

    # -- the API -----------------------------------------------------------------------------

    def answer(self, method: str, target: str, body: bytes, headers: Mapping[str, str]) -> Any:
        """Return the response of the route for a request."""
        if self.loop.time() > self._interrupt_at_s:
            self._interrupt_at_s = math.inf
            raise KeyboardInterrupt
        path, _, query = target.partition("?")
        http: Any = SimpleNamespace(
            method=method,
            rel_url=SimpleNamespace(raw_path=path),
            raw_path=target,
            query=dict(parse_qsl(query, keep_blank_values=True)),
            headers=headers,
        )
        request = ApiRequest(http, NEWEST)
        request.replace_body(body)
        if request.path.startswith("/containers/"):
            return error_response(NotFound("the hosts show no containers"))
        match = _ROUTES.find(method, request.path)
        assert match is not None, f"no route for {method} {target}"
        route, request.parameters = match
        context = self._context.for_request(
            self._context.caller, route.action(request.query), request.consent
        )
        try:
            self._node.leading()
            return self.loop.run_until_complete(route.handler(context, request))
        except ClusterError as error:
            return error_response(error)

    def _poll(self, seconds: float) -> None:
        self.run_for(STEP_S if self._is_watched else max(seconds, POLL_S))

    def _use_store(self, store: MemoryStore) -> None:
        self.store = self._node.memory = store
        store.clock = self.clock
        self._node.store()  # gives it the features' checks

    def _node_of(self, host: Host) -> Node:
        role = "manager" if host is self.manager else "worker"
        node = make_node(host.node_id, hostname=host.name, role=role, features=_CAPABILITIES)
        status = ManagerStatus(raft_id=1, addr="10.0.0.1:2377") if host is self.manager else None
        return replace(node, manager_status=status)

    def _note_end(self, task: asyncio.Task[Any]) -> None:
        error = None if task.cancelled() else task.exception()
        if isinstance(error, BaseExceptionGroup):
            error = error.split(NotLeader)[1]
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        if error is not None and not isinstance(error, NotLeader):
            self.errors.append(error)

    def _note_logged(self, logged: Event) -> None:
        details = logged.get("exception", logged)
        self.errors.append(AssertionError(f"{logged['level']}: {logged['event']}: {details}"))

    def _close(self) -> None:
        self.lose_leader()
        while tasks := asyncio.all_tasks(self.loop):
            for task in tasks:
                task.cancel()
            self.run_for(1)
        self.loop.run_until_complete(self.loop.shutdown_asyncgens())
        self.loop.close()


class Leader:
    """The duties of one term."""

    def __init__(self, cluster: DataCluster) -> None:
        store, clock, new_id = cluster.store, cluster.clock, cluster.new_id
        requests = HostRequests(cluster)
        self._cluster = cluster
        self.store = store
        self._term = LeaderTerm(
            store, store.view(), clock, lambda: 0.5, new_id, restarts.never_responds
        )
        self._has_begun = False
        self.reports = ReportedVolumes(store)
        self.reports.additions.append(lambda state, node, r: with_backups(state, node, r.backups))
        volumes = VolumeControl(store, requests, clock, new_id)
        offsite: Any = None
        backups = BackupControl(store, requests, volumes, offsite, clock, new_id)
        leases = RunLeases(store, clock)
        self.parts = {VolumeControl: volumes, BackupControl: backups, RunLeases: leases}
        self.parts[PreviewData] = PreviewData(store, volumes, backups.restores)
        self.parts[MeasuredUse] = MeasuredUse(ExtensionPoint(dict))
        manager: Any = SimpleNamespace(store=store, clock=clock, requests=requests)
        manager.part = lambda kind: self.parts.get(kind, _NoImagesOrLogs())
        remover = preview_leader.PreviewRemover(manager)
        self.recovery = backups.recovery
        controller = Controller(store, all_reconcilers(FEATURES), clock, new_id)
        duties = (self._dispatch(), self._term.statuses.run(), controller.run(), volumes.run())
        of_features = (leases.run(), remover.expire(), remover.remove())
        self.tasks = [cluster.spawn(duty) for duty in (*duties, *of_features)]

    async def register(self, host: Host, running: Iterable[TaskId]) -> None:
        if not self._has_begun:  # the real dispatcher refuses such a session too
            raise Unavailable("the term has not begun")
        description = _description(host.name, is_unfenced=host.is_unfenced)
        request = SessionRequest(description=description, running=frozenset(running))
        await self._term.register(host.node_id, request)

    async def write_statuses(self, updates: Sequence[TaskStatusUpdate]) -> None:
        await self._term.statuses.write(updates)

    def expect(self, node_id: NodeId) -> None:
        """Mark a node down unless it registers in time."""

        async def wait() -> None:
            await asyncio.sleep(DOWN_AFTER_S)
            host = self._cluster.host_of(node_id)
            if host is None or not host.is_connected:
                await self._term.mark_down([node_id], DOWN_MESSAGE)

        self.tasks.append(self._cluster.spawn(wait()))

    async def _dispatch(self) -> None:
        await self.store.update(migrate)
        async with self.store.subscribe() as feed:
            await self._term.begin()
            self._has_begun = True
            for node in self.store.view().nodes:
                host = self._cluster.host_of(node.id)
                if host is not None and host.is_connected:
                    host.wake.set()
                elif node.status.state != "down":
                    self.expect(node.id)
            async for committed in feed:
                for change in committed.changes:
                    if isinstance(task := change.item, Task) and task.node_id:
                        host = self._cluster.host_of(task.node_id)
                        if host is not None and host.needs(change):
                            self._assign(host, task)

    def _assign(self, host: Host, task: Task) -> None:
        if task.status.state is TaskState.ASSIGNED and task.is_wanted:
            self._cluster.on_assigned(host, task)
        host.wake.set()


class _NoImagesOrLogs:
    """The registry and the kept logs, as far as the removal of a preview uses them."""

    images = ()

    async def remove(self, *_: object) -> None:
        pass

    async def prune(self, *_: object) -> None:
        pass


def _cheap_scrypt(content: bytes, *, salt: bytes, dklen: int, **_: int) -> bytes:
    return hashlib.sha256(salt + content).digest()[:dklen]


@functools.cache
def _description(hostname: str, *, is_unfenced: bool) -> Any:
    features = (*_CAPABILITIES, volume_recovery.UNFENCED) if is_unfenced else _CAPABILITIES
    return make_node(hostname, features=features).description


class _Manager(MemoryNode):
    def __init__(self, cluster: DataCluster) -> None:
        super().__init__()
        self._cluster = cluster

    def leading(self) -> Leader:
        if self._cluster.leader is None:
            raise NoLeader("the cluster has no leader")
        return self._cluster.leader

    def part(self, kind: type) -> Any:
        if kind is ImageReplication:  # a command that may build asks about images ahead of time
            raise NotFound("the simulation keeps no images")
        return self.leading().parts[kind]

    leading_part = part

    async def find_paths(self, *query: Any) -> dict[NodeId, node_paths.PathsReport]:
        """Answer for the host on which a command is typed, which sees the very same files."""
        nodes, order, _ = query
        states: Any = tuple("present" for _ in order.paths)
        report = node_paths.PathsReport(states=states, same=tuple(order.identities))
        host = self._cluster.hosts.get(self._cluster.hostname)
        is_there = host is not None and host.leader is not None
        return {one.id: report for one in nodes if host and is_there and one.id == host.node_id}

    def image_records(self) -> tuple[()]:
        return ()

    def pushed_images(self, name: str) -> tuple[()]:
        return ()


class _Engine:
    """The manager's engine, which has no networks of its own."""

    async def version(self) -> dict[str, Any]:
        return {"Version": "28.0.0", "ApiVersion": str(NEWEST), "Components": []}

    async def newest_version(self) -> object:
        return NEWEST

    async def path_for(self, path: str) -> str:
        return path

    async def request(self, method: str, path: str) -> Any:
        if path.partition("?")[0].endswith("/networks"):
            return SimpleNamespace(status=200, json=list)
        return SimpleNamespace(status=404, json=dict)


class _Client(EngineClient):
    def __init__(self, cluster: DataCluster, consent: Consent = NO_CONSENT) -> None:
        super().__init__(Endpoint("unix", "simulated"))
        self._cluster = cluster
        self._prefix = f"/v{NEWEST}"
        self.consent = consent

    def another(self) -> _Client:
        return _Client(self._cluster, self.consent)

    def now_s(self) -> float:
        return self._cluster.clock.now() / 1e9

    def _reports(self, path: str, query: Any, tick: object) -> Iterator[Any]:
        """Take one report at a time, as the simulation has no sockets for a stream."""
        yield self.request("GET", path, {**query, "follow": 0})

    def _send(self, requests: Sequence[Request], prefix: str) -> Iterator[Answer]:
        if not all(request.changes_nothing for request in requests):
            self.forget_reads()
        for request in requests:
            method, target, headers, payload = self._message(request, prefix)
            response = self._cluster.answer(method, target, payload or b"", headers)
            yield Answer(response.status, JSON, response.body or b"")


class _Clock(VirtualClock):
    def __init__(self, loop: _Loop) -> None:
        self._loop = loop

    def now(self) -> Timestamp:
        return self.now_at(self._loop.now_s)

    def monotonic_s(self) -> float:
        return self._loop.now_s


class _Loop(asyncio.BaseEventLoop):
    """Skips to the next timer; it has no sockets, so a turn needs no system call."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 0.0
        self._selector = self

    def time(self) -> float:
        return self.now_s

    def select(self, timeout: float | None) -> tuple[()]:
        assert timeout is not None, "all tasks wait, and there is no timer"
        self.now_s += timeout
        return ()

    def run_in_executor(self, executor, func, *args):
        """Run at once: beside a real thread, simulated time would pass at random."""
        done = self.create_future()
        done.set_result(func(*args))
        return done

    def _process_events(self, events: object) -> None:
        pass

    def _write_to_self(self) -> None:
        pass
