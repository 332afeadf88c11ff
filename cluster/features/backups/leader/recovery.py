"""Fails lost volumes over, and settles what their nodes bring back; runs on the leader.

In `restores`, one log entry changes the homes, ends the tasks on the old node, and records what was
left there. When that node is back, its volumes are set aside under other names, or removed if no
container has written to them. `rules.lost_volumes` chooses the backup, and `rules.failover` the
time.

A volume's *home* is the node that has its current data. A *lease* is a node's permission, for a
limited time, to run the containers of a volume with `failover_after` (`node.fences`).
"""

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.ca.identity import NodeIdentity
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.restores import Restores
from cluster.features.backups.rules import failover, lost_volumes
from cluster.features.backups.rules.leases import granted_lease
from cluster.features.backups.rules.restore_plan import RestorePart, RestorePlan, joined
from cluster.features.volumes.leader.host_directories import leave_directory
from cluster.features.volumes.leader.transfers import Report
from cluster.locality.homes import home_node, homes_of, left_volumes, set_home
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.volume_failover import Failover
from cluster.model.volumes.volume_recovery import Lease, LeftVolume
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.task_group import TaskGroup, run_beside
from cluster.store.audit_log import record_volume
from cluster.store.transaction import ClusterStore, Transaction

LOOK_S: Final = 1.0
RETRY_S: Final = 15.0
ASIDE_TIMEOUT_S: Final = 60.0
FETCH_TIMEOUT_S: Final = 600.0

LAPSE_S: Final = 8.0
"""A node renews its leases every two seconds. After so long, a failover is to be expected."""

_ERROR_CHARACTERS: Final = 300  # the tasks that wait show the error of a failover

Start = Callable[[str], object]
"""Begins the job of a volume's failover."""


class VolumeRecovery:
    """Recovers volumes on the leader."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, restores: Restores, clock: Clock
    ) -> None:
        self._store = store
        self._requests = requests
        self._restores = restores
        self._clock = clock
        self._down_s: failover.SeenDown = {}
        self._tried_s: dict[object, float] = {}  # when each recent piece of work was begun

    async def run(self, start: Start) -> None:
        """Recover what is due, and set aside what has come back; run while this manager leads."""
        try:
            await run_beside(
                self._start_due_failovers(start),
                self._fetch_images_early(),
                self._settle_left_volumes(),
            )
        finally:
            self._down_s = {}
            self._tried_s = {}

    async def lease(self, caller: NodeIdentity, request: Lease) -> Lease:
        """Renew the calling node's lease for those volumes that have not moved to another node."""

        def work(tx: Transaction) -> Lease:
            node = tx.state.node(caller.node_id)
            granted = granted_lease(tx.state, node, request)
            if node is not None and node.status.state == "down":
                outage = node.id, node.status.since
                self._down_s = {**self._down_s, outage: self._clock.monotonic_s()}
                _set_has_lease(tx, node, has_lease=True)
            return granted

        return await self._store.update(work)

    def due_with(self, name: str) -> list[str]:
        """Return a volume, and one of each group of its stack that fails over together with it."""
        return failover.due_with(self._store.view(), name, self._down_s, self._clock.monotonic_s())

    async def fail_over(self, names: Sequence[str], report: Report) -> None:
        """Restore the groups of lost volumes in one step, or if that fails, each that can be.

        Their services wait as before if it fails, and their tasks show why.
        """
        if len(names) > 1:
            with contextlib.suppress(ClusterError):
                await self._restore(names, report)
                return
        errors = []
        for name in names:
            try:
                await self._restore([name], report)
            except ClusterError as error:  # nobody reads the job
                await self._store.update(partial(_note_failure, name=name, text=error.text))
                errors.append(error)
        if errors:
            raise errors[0]

    async def _restore(self, names: Sequence[str], report: Report) -> None:
        def check(tx: Transaction) -> None:
            for name in names:
                if not failover.is_due(tx.state, name, self._down_s, self._clock.monotonic_s()):
                    raise _cancelled(name)

        def record(tx: Transaction) -> None:
            for part in plan.parts:
                _record(tx, failover.ACTION, part.volume, part.node)
                if lost_node := lost_nodes.get(part.volume):
                    _note_cost(tx, part, lost_node)

        async def wait() -> None:
            while left_s := self._due_in_s(names):  # noqa: ASYNC110
                await asyncio.sleep(min(left_s, LOOK_S))
            if _backups_in(self._plan(names)) != _backups_in(plan):
                raise Unavailable(f"the newest backup of volume {names[0]} has changed meanwhile")

        self._due_in_s(names)  # raises if there will be no failover
        await self._fetch_images(self._plan(names))
        is_early = self._due_in_s(names) > 0
        plan = self._plan(names)
        state = self._store.view()
        with_data = (
            name for name in plan.targets if not lost_volumes.is_restored_unasked(state, name)
        )
        lost_nodes = {name: home_node(state, name) for name in with_data}
        await self._restores.replace(plan, report, check, record, wait if is_early else None)
        log.warning("volumes recovered from backups", volumes=",".join(plan.targets))

    async def _fetch_images(self, plan: RestorePlan) -> None:
        """Have the targets get their images; without them, data would be given up for nothing."""
        for node, step in failover.images_to_fetch(self._store.view(), plan):
            await self._requests.carry_out(node, step, timeout_s=FETCH_TIMEOUT_S)

    async def _fetch_images_early(self) -> None:
        """Use the wait for each failover to fetch its images once; the failover reports errors."""
        begun: set[str] = set()
        async with TaskGroup() as group:
            while True:
                state = self._store.view()
                now_s = self._clock.monotonic_s()
                awaited = failover.awaited_volumes(state, self._down_s)
                begun.intersection_update(awaited)
                for name in sorted(set(awaited) - begun):
                    if math.isfinite(failover.due_in_s(state, name, self._down_s, now_s)):
                        begun.add(name)
                        group.create_task(self._try_fetching(name))
                await next_period(LOOK_S)

    async def _try_fetching(self, name: str) -> None:
        with contextlib.suppress(ClusterError):
            await self._fetch_images(self._plan([name]))

    def _due_in_s(self, names: Sequence[str]) -> float:
        """Return the time until the failover of volumes is due, or raise if that is not soon."""
        state = self._store.view()
        now_s = self._clock.monotonic_s()
        for name in names:
            if not failover.may_begin(state, name, self._down_s, now_s):
                raise _cancelled(name)
        return max(failover.due_in_s(state, name, self._down_s, now_s) for name in names)

    def _plan(self, names: Sequence[str]) -> RestorePlan:
        state = self._store.view()
        return joined([failover.plan_failover(state, name, self._clock.now()) for name in names])

    async def _start_due_failovers(self, start: Start) -> None:
        while True:
            state = self._store.view()
            now_s = self._clock.monotonic_s()
            self._down_s = failover.seen_down(state, self._down_s, now_s)
            for name in failover.volumes_to_begin(state, self._down_s, now_s):
                if self._claim_attempt(lost_volumes.lost_with(state, name)):
                    with contextlib.suppress(FailedPrecondition):  # it is being recovered
                        start(name)
            if any(map(self._has_lapsed, state.nodes.each("state", "down"))):
                with log.warning_on(ClusterError, event="cannot record that a lease has lapsed"):
                    await self._store.update(self._note_lapsed_leases)
            await next_period(LOOK_S)

    def _has_lapsed(self, node: Node) -> bool:
        """Whether a node that is down has ceased to renew its leases."""
        now_s = self._clock.monotonic_s()
        renewed_s = self._down_s.get((node.id, node.status.since), now_s)
        return node.status.has_lease and now_s - renewed_s > LAPSE_S

    def _note_lapsed_leases(self, tx: Transaction) -> None:
        for node in filter(self._has_lapsed, tx.state.nodes.find("state", "down")):
            _set_has_lease(tx, node, has_lease=False)

    def _claim_attempt(self, work: object) -> bool:
        """Return whether `work` was not tried within `RETRY_S`; if so, it counts as tried now."""
        now_s = self._clock.monotonic_s()
        self._tried_s = {key: at_s for key, at_s in self._tried_s.items() if now_s - at_s < RETRY_S}
        if work in self._tried_s:
            return False
        self._tried_s[work] = now_s
        return True

    async def _settle_left_volumes(self) -> None:
        while True:
            for left, node in left_volumes(self._store.view()):
                with log.warning_on(
                    ClusterError, event="cannot set a volume aside", volume=left.name
                ):
                    await self._settle_left(left, node)
            await next_period(LOOK_S)

    async def _settle_left(self, left: LeftVolume, node: Node) -> None:
        """Keep, discard or set aside a volume that was left on a node, and then drop its record."""
        fate = failover.fate_of(self._store.view(), left, node)
        if fate == "wait":
            return
        if fate != "keep" and not self._claim_attempt(left):
            return
        if fate == "discard":
            discard = steps.DiscardUnwritten(volume=left.name)
            if not await self._requests.ask(node, discard, bool, timeout_s=ASIDE_TIMEOUT_S):
                fate = "set aside"
        if fate == "set aside":
            await leave_directory(self._store.view(), self._requests, node, left.name)
            step = steps.SetAside(volume=left.name, new_name=left.aside)
            await self._requests.carry_out(node, step, timeout_s=ASIDE_TIMEOUT_S)

        def end(tx: Transaction) -> None:
            assert tx.state.cluster is not None
            others = tuple(other for other in tx.state.cluster.left_volumes if other != left)
            tx.update(replace(tx.state.cluster, left_volumes=others))
            if fate == "set aside":
                _record(tx, "volume set aside", left.aside, node)

        await self._store.update(end)


def _set_has_lease(tx: Transaction, node: Node, *, has_lease: bool) -> None:
    if node.status.has_lease != has_lease:
        tx.update(replace(node, status=replace(node.status, has_lease=has_lease)))


def _note_cost(tx: Transaction, part: RestorePart, lost: Node) -> None:
    record = Failover(at=tx.now, taken_at=part.taken_at, node_id=lost.id, node_name=lost.shown_name)
    set_home(tx, part.volume, replace(homes_of(tx.state)[part.volume], failover=record))


def _cancelled(name: str) -> Unavailable:
    return Unavailable(f"the node of volume {name} was back or drained meanwhile")


def _backups_in(plan: RestorePlan) -> dict[str, Timestamp]:
    return {part.volume: part.taken_at for part in plan.parts}


def _note_failure(tx: Transaction, name: str, text: str) -> None:
    """Store why the failover of a volume has failed, with all volumes that were lost with it."""
    node = home_node(tx.state, name)
    if node is not None and node.status.state == "ready":
        return  # the error would be shown in the node's next outage
    for volume in lost_volumes.lost_with(tx.state, name):
        if home := homes_of(tx.state).get(volume):
            set_home(tx, volume, replace(home, failover_error=text[:_ERROR_CHARACTERS]))


def _record(tx: Transaction, action: str, name: str, node: Node) -> None:
    record_volume(tx, CLUSTER_ITSELF, action, name, deed="updated", node=node)
