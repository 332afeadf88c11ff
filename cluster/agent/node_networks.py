"""Keeps this node's view of the cluster's networks, and has ``stack-netd`` apply it.

The view is all that the node must know of the networks. A task is drained once no node opens
connections to it. The managers send changes of the view (`worker` passes them on). ``stack-netd``,
the network process, always gets the complete view, until it has applied it; then the managers get
an acknowledgement. Containers are created only when their networks are applied, and stopped only
when no node sends connections to them any more.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from cluster.engine.network_process import NetworkProcessClient, NetworkProcessFailure
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.model.ids import NetworkId, TaskId
from cluster.model.networks.network_view import NetworkView, NodeView, ReservedNames
from cluster.model.networks.network_view_change import ViewChange, merge, only_adds_backends
from cluster.model.networks.port_guard import ContainerGuards
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.rpc.messages import AssignmentsMessage
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most
from stack.engine_api.proxy import REUSE_S

RETRY_PAUSE_S = 2.0

PACE_S = 0.25
"""Views that only add backends are collected for this long, because tasks start in bursts."""

READY_TIMEOUT_S = 30.0
"""How long a task waits for its networks before its status reports the delay; then it retries."""

DRAIN_TIMEOUT_S = 10.0
"""How long a task that is to stop waits until no node opens connections to it any more.

The managers do not wait for nodes that are down. So this limit matters only for nodes, or a
leader, that have just stopped responding; it is long enough for busy ones.
"""

LEAVING_DRAIN_TIMEOUT_S = 2.0
"""The same limit while the node leaves: the managers then no longer tell it of drained tasks."""

LAST_CLIENTS_S = 0.3
"""How long a drained task continues to run.

A connection may be open for the kernel and not yet accepted by the server, and a client that has
resolved a task's own address may be about to connect.
"""

GUARD_ATTEMPTS = 40
"""Guards are retried, as an engine reports the end of a container before it frees its ports."""

Acknowledge = Callable[[int, tuple[NetworkId, ...]], Awaitable[None]]
"""Acknowledges to the manager the view of a revision, except for these networks."""

IsWanted = Callable[[NetworkId], bool]
"""Whether a network is in this node's view; it may change at any time."""


RemoveUnused = Callable[[IsWanted, ReservedNames], Awaitable[None]]
"""Removes the networks from the node's engine that are not wanted; each is checked right before.

It also reserves names, and frees all others. A `ClusterError` means that some work is left.
"""


class NodeNetworks:
    """The node's view, how much of it is applied, and which tasks are drained.

    Methods without a docstring are described in the executor's port `NetworkSource`.
    """

    def __init__(self, process: NetworkProcessClient, remove_unused: RemoveUnused) -> None:
        """Start without a view; `run` does the work."""
        self._process = process
        self._remove_unused = remove_unused
        self._view: NodeView | None = None
        self.applied_view: NodeView | None = None
        self._problems: Mapping[str, str] = {}  # of the applied view, by network or place
        self._removal_due = asyncio.Event()
        self._has_lost_networks = True  # so that the engine may have unused ones
        self._was_available = False  # a process that has run before is only restarting
        self._is_unsent = False  # no process has run yet to apply the view
        # the newest revision applied since `run` began, and the networks that failed
        self._carried_out: tuple[int, tuple[NetworkId, ...]] = (0, ())
        # the same, after connections have settled
        self._acknowledged: tuple[int, tuple[NetworkId, ...]] = (0, ())
        self._settling_due = asyncio.Event()
        self._drained: dict[TaskId, asyncio.Event] = {}
        self._drain_timeout_s = DRAIN_TIMEOUT_S
        self._apply_due = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self._progress = asyncio.Event()

    def is_available(self) -> bool:
        return self._process.is_available()

    def apply(self, message: AssignmentsMessage) -> None:
        """Apply the networks' part of a manager's message."""
        for task_id in message.drained:
            self._drain_event(task_id).set()
        if message.view is not None:
            self.update_view(message.view)

    def update_view(self, change: ViewChange) -> None:
        """Apply a change of the view."""
        before = self._view
        self._view = merge(self._view, change)
        if before is None or _ids(before) - _ids(self._view):
            self._has_lost_networks = True
        if before is not None and before.reserved != self._view.reserved:
            self._removal_due.set()
        if before is None or not only_adds_backends(before, change):
            self._is_urgent.set()
        self._apply_due.set()

    def forget(self, task_id: TaskId) -> None:
        """Drop a task that was removed from the node."""
        self._drained.pop(task_id, None)

    def network(self, network_id: NetworkId) -> NetworkView | None:
        networks = self.applied_view.all_networks if self.applied_view is not None else ()
        return next((network for network in networks if network.id == network_id), None)

    def is_ingress(self, network_id: NetworkId) -> bool:
        ingress = self.applied_view.ingress if self.applied_view is not None else None
        return ingress is not None and ingress.network.id == network_id

    async def wait_network(self, network_id: NetworkId) -> NetworkView:
        """Wait until a network is applied, and return it."""
        while (network := self.network(network_id)) is None:
            self._progress.clear()
            await self._progress.wait()
        return network

    async def wait_task_networks(self, task: Task) -> None:
        newest = self._view.revision if self._view is not None else 0

        def is_known() -> bool:
            applied = self.applied_view.revision if self.applied_view is not None else 0
            is_sent = applied >= newest and not self._is_unsent
            return is_sent and not self._missing(task) and not self._failed(task)

        try:
            async with asyncio.timeout(READY_TIMEOUT_S):
                while not is_known():
                    self._is_urgent.set()
                    self._progress.clear()
                    await self._progress.wait()
        except TimeoutError:
            raise Unavailable(self._reason_for_delay(task)) from None

    async def guard_ports(self, guards: ContainerGuards) -> None:
        for attempts_left in reversed(range(GUARD_ATTEMPTS if guards.guards else 1)):
            try:
                return await self._process.put_guards(guards)
            except NetworkProcessFailure as error:
                if not attempts_left:
                    raise FailedPrecondition(f"cannot apply x-allow: {error}") from error
            await asyncio.sleep(PACE_S)
        return None

    def _missing(self, task: Task) -> list[NetworkId]:
        return [a.network_id for a in task.networks if self.network(a.network_id) is None]

    def _failed(self, task: Task) -> list[NetworkId]:
        return [a.network_id for a in task.networks if a.network_id in self._problems]

    def _reason_for_delay(self, task: Task) -> str:
        if not self.is_available():
            return "stack-netd does not run on this node: start it; the task waits for its networks"
        is_pending = self._view is not None and self._view is not self.applied_view
        if is_pending or self._is_unsent:
            return "stack-netd on this node has not applied the task's networks: see its log"
        if failed := self._failed(task):
            network = self.network(failed[0])
            name = network.name if network is not None else failed[0]
            return (
                f"network {name} is not set up correctly on this node: {self._problems[failed[0]]}"
            )
        return f"no manager has sent network {', '.join(self._missing(task))} to this node yet"

    def shorten_drains(self) -> None:
        """Wait less for other nodes from now on: this node leaves, and is not informed any more."""
        self._drain_timeout_s = LEAVING_DRAIN_TIMEOUT_S

    async def wait_drained(self, task: Task) -> None:
        """Wait until no node opens connections to a task that is to stop, or until the timeout."""
        if not task.networks or not self.is_available():
            return
        try:
            async with asyncio.timeout(self._drain_timeout_s):
                await self._drain_event(task.id).wait()
            if extensions_of(task.spec).has_http:
                await asyncio.sleep(REUSE_S)
            await asyncio.sleep(LAST_CLIENTS_S)
        except TimeoutError:
            log.info("stopping a task before all nodes have confirmed its removal", task=task.id)

    async def run(self) -> None:
        """Apply the newest view, until cancelled."""
        async with TaskGroup() as group:
            group.create_task(self._watch())
            group.create_task(self._remove_when_due())
            group.create_task(self._acknowledge_when_settled())
            await self._apply_changes()

    async def _watch(self) -> None:
        """Send the view again after a restart of the process, which may have lost it."""
        while True:
            try:
                await self._process.wait_stopped()
            except ClusterError:
                await asyncio.sleep(RETRY_PAUSE_S)
            else:
                self._apply_due.set()

    async def _apply_changes(self) -> None:
        await self._load_applied_view()
        while True:
            if not await self._wait_changed():
                continue
            self._is_urgent.clear()
            view = self._view
            if view is None:
                continue
            is_available = self.is_available()
            self._was_available = self._was_available or is_available
            if self._was_available and not (is_available and await self._apply(view)):
                self._apply_due.set()
                await asyncio.sleep(RETRY_PAUSE_S)
                continue
            self._is_unsent = not is_available
            self.applied_view = view
            failed = tuple(n.id for n in view.all_networks if n.id in self._problems)
            self._carried_out = view.revision, failed
            self._settling_due.set()
            self._progress.set()
            if is_available and self._has_lost_networks:
                self._has_lost_networks = view is not self._view
                self._removal_due.set()
            await wait_at_most(PACE_S, self._is_urgent.wait())

    async def _acknowledge_when_settled(self) -> None:
        """Acknowledge applied views when no client connects to withdrawn tasks any more.

        This runs beside `_apply_changes`, so that the next view need not wait for it.
        """
        while True:
            await self._settling_due.wait()
            self._settling_due.clear()
            carried_out = self._carried_out
            if not self._is_unsent:
                try:
                    await self._process.wait_settled()
                except ClusterError as error:
                    log.info("cannot check whether clients are still connecting", reason=str(error))
                    self._settling_due.set()
                    await asyncio.sleep(RETRY_PAUSE_S)
                    continue
            self._acknowledged = carried_out
            self._progress.set()

    async def leave(self) -> None:
        """Remove all networks from the process and the engine, as the node leaves the cluster.

        Raises:
            ClusterError: one of them does not respond, or plain containers still use networks.
        """
        self._view = None
        if self.is_available():
            await self._process.put_view(NodeView(own_index=0, own_address=""))
            await self._remove_unused(lambda _: False, {})
            # Again, since endpoints that the engine has lost kept the rules until now.
            await self._process.put_view(NodeView(own_index=0, own_address=""))

    async def acknowledge(self, send: Acknowledge) -> None:
        """Acknowledge every applied view to the manager while a session lasts.

        Raises:
            ClusterError: from `send`.
        """
        sent: tuple[int, tuple[NetworkId, ...]] = (0, ())
        while True:
            applied = self._acknowledged
            if applied != sent:
                await send(*applied)
                sent = applied
                continue
            self._progress.clear()
            await self._progress.wait()

    async def _load_applied_view(self) -> None:
        """Load the view that ``stack-netd`` has applied, perhaps before this process started."""
        if not self.is_available():
            return
        with log.warning_on(ClusterError, event="the network process does not respond"):
            self.applied_view = await self._process.view()
        self._progress.set()

    async def _apply(self, view: NodeView) -> bool:
        """Send a view to ``stack-netd`` and store its problems; return False if that failed."""
        try:
            problems = await self._process.put_view(view)
        except ClusterError as error:
            log.warning("cannot apply the view of the networks, retrying", error=str(error))
            return False
        for where, problem in problems.items():
            if self._problems.get(where) != problem:
                log.warning("cannot set up a network", where=where, problem=problem)
        self._problems = problems
        return True

    async def _wait_changed(self) -> bool:
        """Wait for another view or the next retry; return whether to apply the view now.

        A retry is skipped while no process runs.
        """
        _, failed = self._carried_out
        must_retry = self._is_unsent or bool(failed)
        try:
            async with asyncio.timeout(RETRY_PAUSE_S if must_retry else None):
                await self._apply_due.wait()
        except TimeoutError:
            return self.is_available()
        self._apply_due.clear()
        return True

    async def _remove_when_due(self) -> None:
        """Remove networks from the engine that have left the view; containers may still use some.

        This runs beside `_apply_changes`, so that a hanging engine does not delay the next view.
        """
        has_leftovers = False
        while True:
            await wait_at_most(RETRY_PAUSE_S if has_leftovers else None, self._removal_due.wait())
            self._removal_due.clear()
            reserved = self._view.reserved if self._view is not None else {}
            try:
                await self._remove_unused(self._is_wanted, reserved)
            except ClusterError as error:
                if not has_leftovers:
                    log.info("cannot remove unused networks yet", reason=str(error))
                has_leftovers = True
            else:
                has_leftovers = False

    def _is_wanted(self, network_id: NetworkId) -> bool:
        return any(network_id in _ids(view) for view in (self.applied_view, self._view) if view)

    def _drain_event(self, task_id: TaskId) -> asyncio.Event:
        return self._drained.setdefault(task_id, asyncio.Event())


def _ids(view: NodeView) -> set[str]:
    return {network.id for network in view.all_networks}
