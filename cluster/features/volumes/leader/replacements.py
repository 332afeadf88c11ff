"""Gives volumes other data, all of them or none; every kind of restore ends here.

| step | what is on the disks if a node or the leader dies after it |
|---|---|
| 1. Nodes stage the new data. | The volumes are untouched, and the nodes delete what they staged. |
| 2. The tasks stop. | The same. The holds end, and the tasks start with the former data. |
| 3. Nodes prepare each exchange. | The new data lies beside the volumes, until it is given up. |
| 4. One log entry decides. | The same, but no task starts, and any leader goes on with step 5. |
| 5. Nodes exchange the data. | Both versions are whole. A volume's tasks wait for its exchange. |

The log entry of step 4 also changes the *homes*, the records of which node has each volume's data.
The former data ends in an *aside*, a volume with another name (`asides`). `node.exchange_files`
says what a crash within steps 3 and 5 leaves. A user can cancel until step 4 (`cancellation`).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, ClusterError, Unavailable
from cluster.features.volumes import asides, rules, steps
from cluster.features.volumes.directory_steps import KeepDirectory
from cluster.features.volumes.leader import cancellation
from cluster.features.volumes.leader.host_directories import keep_directory, mark_old_copies
from cluster.features.volumes.leader.pipes import TRANSFER_TIMEOUT_S
from cluster.features.volumes.leader.transfers import (
    Report,
    VolumeTransfers,
    make_home,
)
from cluster.features.volumes.paused_updates import end_paused_updates
from cluster.locality.exchanges import exchanges_in, node_of_exchange
from cluster.locality.homes import check_free, claim_home, homes_of, left_volumes
from cluster.locality.left_volumes import aside_name, with_left
from cluster.locality.replaced_data import note_replaced
from cluster.model.ids import NewId, NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.spec_struct import Labels
from cluster.model.stack import stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.model.volumes.volume_exchange import VolumeExchange
from cluster.orchestrator.slots import with_desired_state
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.state_waits import wait_for_state
from cluster.runtime.task_group import TaskGroup, run_beside
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

LOOK_S: Final = 1.0

RETRY_S: Final = 5.0
"""The pause after a node has failed to settle an exchange; its services may be waiting."""

SETTLE_TIMEOUT_S: Final = 300.0
"""Settling only renames, but waits until the node's disk has written all that it was given."""

_MAX_ASIDE_WAIT_S: Final = 120.0
"""A node that has returned stops its former tasks and sets their volumes aside within this time."""

_EXPIRY_LOOK_S: Final = 60.0  # an expired aside costs only disk space meanwhile

Fill = Callable[[Report, steps.TransferStep], Awaitable[None]]
"""Fills the staging directory that a step has made, and checks the data."""

Settle = Callable[[Transaction], None]
Wait = Callable[[], Awaitable[None]]


class NewData(NamedTuple):
    """What a volume gets on a node: what `fill` stages, the data of an `aside`, or else nothing."""

    volume: str
    node: Node
    labels: Labels  # with which the volume is created if the node lacks it
    fill: Fill | None = None
    aside: str = ""


class Replacement(NamedTuple):
    """The new data of some volumes.

    `check` may refuse the replacement, before the tasks stop and in the deciding transaction.
    `record` runs in that transaction, after the homes have changed. `wait` is awaited between
    steps 1 and 2. With `advises_undo`, the user is told the command that undoes it.
    `pin_former` runs before `record`, with the volumes whose data is set aside and the stamp of
    their asides. The caller then tells the user about those, and may name another `undo`. With
    `wait_stops_tasks`, the caller stops and starts the tasks, whatever their restart policies are.
    """

    parts: Sequence[NewData]
    keeps_former: bool = True
    check: Settle = lambda _: None
    record: Settle = lambda _: None
    wait: Wait | None = None
    advises_undo: bool = True
    pin_former: Callable[[Transaction, Sequence[str], Timestamp], None] | None = None
    undo: str = ""
    wait_stops_tasks: bool = False

    @property
    def targets(self) -> dict[str, Node]:
        """The node of each volume."""
        return {part.volume: part.node for part in self.parts}

    @property
    def by_node(self) -> list[tuple[Node, list[str]]]:
        """The nodes, each with its volumes."""
        nodes = {part.node.id: part.node for part in self.parts}
        return [
            (node, [part.volume for part in self.parts if part.node.id == node.id])
            for node in nodes.values()
        ]


class VolumeReplacements:
    """Carries out replacements on the leader."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        transfers: VolumeTransfers,
        clock: Clock,
        new_id: NewId,
    ) -> None:
        self._store = store
        self._requests = requests
        self._transfers = transfers
        self._clock = clock
        self._new_id = new_id
        self._running: set[str] = set()  # the IDs of the replacements that settle their exchanges
        self._last_stamp = Timestamp(0)

    async def run(self) -> None:
        """Finish what was interrupted, and delete old asides, until cancelled."""
        marking = mark_old_copies(self._store, self._requests, self._clock)
        await run_beside(self._settle_interrupted(), self._delete_expired(), marking)

    def check(self, wanted: Replacement) -> None:
        """Refuse a replacement that cannot begin now."""
        state = self._store.view()
        for part in wanted.parts:
            check_free(state, part.volume)
            if not wanted.wait_stops_tasks:
                rules.check_pause(state, part.volume, part.node.id)
            rules.check_no_bind_mount(state, part.volume, part.node)

    async def replace(self, wanted: Replacement, report: Report) -> None:
        """Replace the data. Services run until all new data is on its nodes.

        Raises:
            ClusterError: the volumes are as they were, unless the error says that a node has yet to
                finish.
        """
        await self._until_set_aside(wanted, report)
        self.check(wanted)
        for name in wanted.targets:
            await self._store.update(partial(claim_home, name=name))
        transfer_id = self._new_id()
        began_s = self._clock.monotonic_s()
        async with AsyncExitStack() as begun:
            self._running.add(transfer_id)
            begun.callback(self._running.discard, transfer_id)
            for part in wanted.parts:
                create = steps.Create(
                    volume=part.volume, transfer_id=transfer_id, labels=part.labels
                )
                await begun.enter_async_context(self._requests.begun(part.node, create))
                if part.fill is not None:
                    async with cancellation.cancellable():
                        await part.fill(report, create)
                await self._keep_directory(part, transfer_id, report)
            if wanted.wait is not None:
                await wanted.wait()
            try:
                kept = await self._decide(wanted, transfer_id, began_s, report)
            except ClusterError:
                await self._settle_all(transfer_id)
                raise
            if failures := await self._settle_all(transfer_id):
                raise Unavailable(
                    f"the restore is unfinished ({'; '.join(failures)}): the cluster goes on with"
                    " it, and services wait until their volumes have the restored data"
                )
        for name, node in (wanted.targets | kept).items():  # the next command must find them
            await self._transfers.until_reported(node, name, directory=None)

    async def _until_set_aside(self, wanted: Replacement, report: Report) -> None:
        """Wait for nodes to set their outdated volumes aside, which would take new data along."""
        if part := _yet_to_be_set_aside(self._store.view(), wanted):
            report(f"waiting until {part.node.shown_name} has set its outdated volume aside")
            async with cancellation.cancellable():
                await wait_for_state(
                    self._store,
                    lambda state: _yet_to_be_set_aside(state, wanted) is None,
                    limit_s=_MAX_ASIDE_WAIT_S,
                    pause_s=LOOK_S,
                )
        if part := _yet_to_be_set_aside(self._store.view(), wanted):
            raise Unavailable(
                f"{part.node.shown_name} has not set its outdated volume {part.volume} aside",
                "remove the containers that use it there, and run the command again",
            )

    async def _keep_directory(self, part: NewData, transfer_id: str, report: Report) -> None:
        step = KeepDirectory(volume=part.volume, transfer_id=transfer_id, source=part.aside)
        async with cancellation.cancellable():
            if line := await keep_directory(self._store.view(), self._requests, part.node, step):
                report(line)

    async def _decide(
        self, wanted: Replacement, transfer_id: str, began_s: float, report: Report
    ) -> dict[str, Node]:
        """Do steps 2 to 4, and return the nodes of the asides that undo the replacement."""
        await self._store.update(wanted.check)
        cancellation.check()
        state = self._store.view()
        if any(rules.users_on(state, part.volume, part.node.id) for part in wanted.parts):
            report("stopping the service")
        async with AsyncExitStack() as held:
            holds = {}
            for node, names in wanted.by_node:
                hold = self._transfers.held(names, node, "is being loaded")
                holds[node.id] = await held.enter_async_context(hold)
            report("replacing the data")
            other_stamp = self._new_stamp()
            stamp = self._new_stamp()
            async with self._transfers.limited_outage(began_s):
                kept = await self._prepare(wanted, transfer_id, stamp, other_stamp)
            undo = asides.undo_command(min(kept)) if kept and wanted.advises_undo else ""
            cancellation.decide(wanted.undo or undo)
            await self._store.update(
                lambda tx: _decide(tx, wanted, transfer_id, holds, stamp, kept)
            )
        if kept and wanted.pin_former is None:
            until = time_text(after(stamp, asides.ASIDE_NS))
            if undo:
                report(f"the former data is kept until {until}: `{undo}` brings it back")
            else:
                report(f"the former data is kept until {until} in {', '.join(sorted(kept))}")
        return kept

    async def _prepare(
        self, wanted: Replacement, transfer_id: str, stamp: Timestamp, other_stamp: Timestamp
    ) -> dict[str, Node]:
        """Do step 3. Data that was not in use, such as an old copy, gets the `other_stamp`."""
        await self._store.update(lambda tx: _record_exchanges(tx, wanted, transfer_id))
        state = self._store.view()
        in_use = [part.volume for part in wanted.parts if _is_in_use(state, part)]
        kept = {}
        for part in wanted.parts:
            name = part.volume
            at = stamp if name in in_use else other_stamp
            together = len(in_use) if name in in_use else 1
            stack = stack_of(part.labels or rules.reported_labels(state, name))
            step = steps.PrepareExchange(
                volume=name,
                transfer_id=transfer_id,
                aside=aside_name(name, at) if wanted.keeps_former else "",
                aside_labels=asides.aside_labels(name, stack, at, together),
                keeps_empty=name in in_use,
                source=part.aside,
                is_emptied=part.fill is None and not part.aside,
            )
            await self._requests.carry_out(part.node, step, timeout_s=TRANSFER_TIMEOUT_S)
            if step.aside and name in in_use:
                kept[step.aside] = part.node
        return kept

    def _new_stamp(self) -> Timestamp:
        """Return the present time, but never the same second twice."""
        self._last_stamp = max(self._clock.now(), after(self._last_stamp, SECOND_NS))
        return self._last_stamp

    async def _settle_all(self, transfer_id: str) -> list[str]:
        """Finish or give up the exchanges of a replacement whose holds have ended.

        Returns why nodes have failed to do so.
        """
        # A majority must confirm what is read here. A deposed leader would otherwise give up an
        # exchange whose decision it has proposed, and which its successor carries out.
        recorded = await self._store.update(lambda tx: exchanges_in(tx.state))
        failures = []
        for exchange in (one for one in recorded if one.id == transfer_id):
            try:
                await self._settle(exchange)
            except ClusterError as error:
                failures.append(f"volume {exchange.volume}: {error.text}")
        return failures

    async def _settle(self, exchange: VolumeExchange) -> None:
        node = node_of_exchange(self._store.view(), exchange)
        if node is None:
            raise Unavailable(f"node {exchange.node_name} is down")
        step = steps.SettleExchange(
            volume=exchange.volume, transfer_id=exchange.id, is_decided=exchange.is_decided
        )
        may_copy = rules.directory_of(node, exchange.volume)  # as it does for a mount point
        timeout_s = TRANSFER_TIMEOUT_S if may_copy else SETTLE_TIMEOUT_S
        await self._requests.carry_out(node, step, timeout_s=timeout_s)
        await self._store.update(
            lambda tx: _write(tx, (one for one in exchanges_in(tx.state) if one != exchange))
        )

    async def _settle_interrupted(self) -> None:
        async def settle(transfer_id: str) -> None:
            with log.warning_on(ClusterError, event="cannot settle a restore"):
                if failures := await self._settle_all(transfer_id):
                    raise Unavailable("; ".join(failures))
            await asyncio.sleep(RETRY_S)
            settling.remove(transfer_id)

        settling: set[str] = set()
        async with TaskGroup() as tasks:
            while True:
                state = self._store.view()
                due = {one.id for one in exchanges_in(state) if node_of_exchange(state, one)}
                for transfer_id in sorted(due - self._running - settling):
                    settling.add(transfer_id)
                    tasks.create_task(settle(transfer_id), name="settle a restore")
                await next_period(LOOK_S)

    async def _delete_expired(self) -> None:
        while True:
            await asyncio.sleep(_EXPIRY_LOOK_S)
            for aside in asides.expired_asides(self._store.view(), self._clock.now()):
                step = steps.Remove(volume=aside.name)
                with log.warning_on(
                    ClusterError, event="cannot delete former data", volume=aside.name
                ):
                    await self._requests.carry_out(aside.node, step, timeout_s=SETTLE_TIMEOUT_S)
                    log.info("former data deleted", volume=aside.name, node=aside.node.id)


def leave_behind(tx: Transaction, names: Sequence[str], target: Node, stamp: Timestamp) -> None:
    """Record that the volumes on their former home are to be set aside, and stop its tasks.

    So the tasks do not go on with the old data when that node is back.
    """
    for name in names:
        home = homes_of(tx.state)[name]
        if home.node_id in ("", target.id):
            continue
        assert tx.state.cluster is not None
        tx.update(with_left(tx.state.cluster, name, home.node_id, home.node_name, stamp))
        for task in list(tx.state.tasks_of_node(home.node_id)):
            if task.is_wanted and any(volume.name == name for volume in volumes_of(task)):
                tx.update(with_desired_state(task, TaskState.SHUTDOWN, tx.now))


def _yet_to_be_set_aside(state: ClusterState, wanted: Replacement) -> NewData | None:
    """Return a part whose node still has the volume from before its services left."""
    pending = {
        (left.name, node.id)
        for left, node in left_volumes(state)
        if node.status.state == "ready"
        if node.has_volume(left.name) or node.has_volume(left.aside)
    }
    return next((part for part in wanted.parts if (part.volume, part.node.id) in pending), None)


def _is_in_use(state: ClusterState, part: NewData) -> bool:
    """Whether the node that gets new data had the volume's current data when that was planned."""
    home = homes_of(state).get(part.volume)
    return home is not None and home.node_id == part.node.id and part.node.has_volume(part.volume)


def _record_exchanges(tx: Transaction, wanted: Replacement, transfer_id: str) -> None:
    new = (
        VolumeExchange(id=transfer_id, volume=name, node_id=node.id, node_name=node.hostname)
        for name, node in wanted.targets.items()
    )
    _write(tx, (*exchanges_in(tx.state), *new))


def _decide(
    tx: Transaction,
    wanted: Replacement,
    transfer_id: str,
    holds: Mapping[NodeId, str],
    stamp: Timestamp,
    kept: Mapping[str, Node],
) -> None:
    """Do step 4: from this log entry on, the new data counts."""
    if not wanted.targets.keys() <= homes_of(tx.state).keys():
        raise Unavailable("another leader has ended the transfer", RUN_AGAIN)
    wanted.check(tx)
    former = homes_of(tx.state)
    for node, names in wanted.by_node:
        leave_behind(tx, names, node, stamp)
        make_home(tx, names, holds[node.id], node)
    end_paused_updates(tx, tuple(wanted.targets))
    recorded = exchanges_in(tx.state)
    _write(
        tx, (replace(one, is_decided=True) if one.id == transfer_id else one for one in recorded)
    )
    if wanted.pin_former is not None:
        set_aside = [name for name in wanted.targets if aside_name(name, stamp) in kept]
        wanted.pin_former(tx, set_aside, stamp)
    wanted.record(tx)
    note_replaced(tx, former, wanted.targets)


def _write(tx: Transaction, exchanges: Iterable[VolumeExchange]) -> None:
    assert tx.state.cluster is not None
    tx.update(replace(tx.state.cluster, volume_exchanges=tuple(exchanges)))
