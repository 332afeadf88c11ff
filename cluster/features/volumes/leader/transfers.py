"""Moves volumes to another node, saves them as archives, and makes new ones from archives.

The data stays intact on its node until a transfer is complete. That node keeps a mirror of each
volume, and all slow work reads the mirror. The target node receives the data in a staging directory
that no container sees, which then replaces the volume's data in one step. Only after that does one
log entry make the target the home of all volumes of a move. Until then they are held: tasks that
use them are stopped for the last pass, and others do not start. A new leader ends all holds, and
nodes clean up when the requests of a transfer end. So whatever dies during a transfer, services
continue with one complete side, and the command can be run again.

A *mirror* is a local snapshot beside a volume, and to *freeze* is to bring it up to date. A
volume's *home* is the node that has its current data. Its *companions* are the other volumes that
its services need on the same node.
"""

import asyncio
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final, NamedTuple

from cluster.dispatcher.node_requests import NodeRequests, time_limit
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, NotLeader, Unavailable
from cluster.features.volumes import rules, steps
from cluster.features.volumes.first_fills import begin_first_fill
from cluster.features.volumes.leader import cancellation
from cluster.features.volumes.leader.host_directories import leave_after_move
from cluster.features.volumes.leader.key_saves import save_keys
from cluster.features.volumes.leader.old_copies import record_old_copies, until_set_aside
from cluster.features.volumes.leader.pipes import TRANSFER_TIMEOUT_S, Pipes, Write, pass_on, relay
from cluster.locality.fronts.warnings import move_warnings
from cluster.locality.homes import (
    begin_transfer,
    check_free,
    close_hold,
    hold_volume,
    release_volume,
)
from cluster.locality.places import VolumePlaces
from cluster.model.ids import NewId
from cluster.model.messages.node_step import NodeStep
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import Labels
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.unsaved_keys import unsaved_text
from cluster.model.volumes.volume import Measures, SaveOptions, VolumeHold
from cluster.orchestrator.slots import with_desired_state
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.state_waits import wait_for_state
from cluster.store.previews import preview_of, preview_owning
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

CLIENT_TIMEOUT_S: Final = 300.0
"""A client that is silent for longer counts as gone."""

STOP_TIMEOUT_S: Final = 180.0
"""How long tasks may take to stop, beyond their grace period."""

STOPPED_S: Final = 300.0
STOPPED_PER_PREPARING: Final = 3
"""The work for which services are stopped may take `STOPPED_S`, plus so many times as long as the
work before it. That has handled all of the data, so it shows how fast disks and links are."""

REGISTERING_S: Final = 5.0
"""How long a move waits for nodes that have not found a new leader yet."""

REPORTING_S: Final = 5.0
"""How long a transfer waits for a node to report its new volume."""

SMALL_BYTES: Final = 32 * 1024 * 1024
"""Once a pass sends no more than this, the services are stopped for the last pass."""

LIVE_PASSES: Final = 4
"""The most passes while the services run: data that changes as fast as it is copied never ends."""

MOVE_ATTEMPTS: Final = 2
"""A second attempt has the volumes to which the services write when they stop."""

_PAUSE_S: Final = 0.02  # services may be stopped meanwhile
_CHANGED: Final = "the volumes of the services have changed meanwhile"

Report = Callable[[str], None]
"""Takes a text that shows users the progress."""

Work = Callable[[Report], Awaitable[None]]
"""What a job does."""


class _Transfer(NamedTuple):
    """What all passes of a move share."""

    id: str
    pipes: Pipes


class VolumeTransfers:
    """Carries out transfers on the leader."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, new_id: NewId
    ) -> None:
        self._store = store
        self._requests = requests
        self._clock = clock
        self._new_id = new_id

    async def move(
        self, name: str, target: Node | None, report: Report, *, is_mirrored: bool
    ) -> None:
        """Move a volume and its companions to another node, and let their services continue there.

        Args:
            name: the volume.
            target: the node; None for the one with the fewest tasks among those with room.
            report: gets a text for each step.
            is_mirrored: the sources keep mirrors; otherwise all is read while the services stop.

        Raises:
            FailedPrecondition: the volumes cannot be moved there, or the received data differs.
            Unavailable: a node or the leader went away; the data stayed where it was.
        """
        for _ in range(MOVE_ATTEMPTS):
            move = await self._choose_move(name, target, is_mirrored=is_mirrored)
            if not move.parts:
                report("is there already")
                return
            if await self._try_move(name, move, report, is_mirrored=is_mirrored):
                return
            report("the service has written to a further volume, beginning again")
        raise Unavailable(_CHANGED, RUN_AGAIN)

    async def save(
        self, names: tuple[str, ...], options: SaveOptions, write: Write, report: Report
    ) -> None:
        """Pass archives of volumes of one node to `write`, one after the other, all of one moment.

        Before the first archive, `write` gets b"" once, as a sign that the request is accepted.

        Raises:
            ClusterError: the archives are incomplete.
        """
        node = rules.common_source(self._store.view(), names, self._clock.now())
        is_stopped = options.when == "stopped"
        is_mirrored = options.is_mirrored and options.when != "running"
        transfer_id = self._new_id()
        freeze = partial(steps.Freeze, volumes=names, transfer_id=transfer_id)
        archives = partial(steps.SendArchives, volumes=names, transfer_id=transfer_id)
        held = self.held(names, node, "is being saved")
        async with AsyncExitStack() as stack:
            if is_stopped:
                self.check_can_hold(names, node)
            else:  # Redis saves by itself when it stops
                unsaved = await save_keys(self._requests, self._store.view(), node, names)
                for name in filter(unsaved.__contains__, names):
                    report(f"warning: volume {name} is incomplete: {unsaved_text(unsaved[name])}")
            if is_mirrored:
                otherwise = f"the containers are {options.when} until all data is read"
                await self._check_mirror(node, await self.measure(node, names), otherwise)
                for name in names:
                    mirror = steps.KeepMirror(volume=name, transfer_id=transfer_id, borrows=True)
                    await stack.enter_async_context(self._requests.begun(node, mirror))
                await write(b"")
                began_s = self._clock.monotonic_s()
                if pause_s := await self._freeze(node, freeze(pause_s=options.pause_s)):
                    report(f"paused for {pause_s:.2f} s")
                if is_stopped:
                    async with held, self.limited_outage(began_s):
                        await self._freeze(node, freeze(is_final=True))
                send = archives(is_mirrored=True)
            else:
                if is_stopped:
                    await stack.enter_async_context(held)
                elif options.pause_s:
                    report("paused until all data is read")
                send = archives(pause_s=options.pause_s, is_final=is_stopped)
            async with self._requests.open(node, send) as request:
                await pass_on(request.chunks(), write, CLIENT_TIMEOUT_S)

    async def load_new(
        self, name: str, labels: Labels, node: Node, data: AsyncIterator[bytes], report: Report
    ) -> None:
        """Make a volume of an archive. It is held all the while, so no task finds it empty.

        Raises:
            ClusterError: the volume has no home, and has either all of its files or none.
        """
        transfer_id = self._new_id()
        create = steps.Create(volume=name, transfer_id=transfer_id, labels=labels)
        # as at the end of a move, the node refuses if the volume has files
        place = steps.PutInPlace(volume=name, transfer_id=transfer_id, is_move=True)
        try:
            await self._store.update(lambda tx: begin_first_fill(tx, name, node, transfer_id))
            async with self._requests.begun(node, create):
                async with cancellation.cancellable():
                    await self.receive(node, data, report, create)
                cancellation.decide()
                await self._carry_out(node, place)
                await self.until_reported(node, name)
                await self._store.update(lambda tx: make_home(tx, [name], transfer_id, node))
        finally:
            await self._release([name], transfer_id)

    async def receive(
        self, node: Node, data: AsyncIterator[bytes], report: Report, target: steps.TransferStep
    ) -> None:
        """Unpack a client's archive into the staging directory that the step `target` has made."""
        report("receiving")
        step = steps.ReceiveArchive(volume=target.volume, transfer_id=target.transfer_id)
        async with time_limit(node, TRANSFER_TIMEOUT_S), self._requests.open(node, step) as to:
            await relay(data, to, CLIENT_TIMEOUT_S)
            await to.result()

    # -- parts of a move ---------------------------------------------------------------------

    async def _choose_move(
        self, name: str, target: Node | None, *, is_mirrored: bool
    ) -> rules.Move:
        """Return the best move for which the nodes have room."""
        await self._until_nodes_are_known()
        await until_set_aside(self._store, rules.companions(self._store.view(), name))
        moves, refusals = rules.plan_moves(self._store.view(), name, target, self._clock.now())
        measure = partial(self.measure, is_move=True)
        known: dict[tuple[str, ...], Measures] = {}  # all moves have the same sources
        for move in moves:
            if not move.parts:
                return move
            needed_bytes = 0
            for node, names in move.sources:
                if names not in known:
                    known[names] = await measure(node, names)
                if is_mirrored:
                    await self._check_mirror(
                        node, known[names], "services stop until all data is read"
                    )
                needed_bytes += sum(known[names].sizes.values())
            try:
                room = await measure(move.target, move.freed_names, needed_bytes=needed_bytes)
                refusal = rules.lack_of_room(needed_bytes, room)
            except ClusterError as error:
                if target is not None:
                    raise
                refusal = str(error)
            if not refusal:
                return move
            refusals.append(f"{move.target.shown_name}: {refusal}")
        raise rules.no_way(name, target, refusals)

    async def _until_nodes_are_known(self) -> None:
        """Wait a moment for the nodes that have not registered with a new leader yet."""

        def are_known(state: ClusterState) -> bool:
            return all(node.status.state != "unknown" for node in state.nodes)

        await wait_for_state(self._store, are_known, limit_s=REGISTERING_S)

    async def _try_move(
        self, name: str, move: rules.Move, report: Report, *, is_mirrored: bool
    ) -> bool:
        """Carry out a move; return False, with all data where it was, if a volume is missing in it.

        A volume that was unwritten when the move was planned may have data once its tasks have
        ended. Their nodes report that before the ends.
        """
        for warning in move_warnings(self._store.view(), dict.fromkeys(move.names, move.target)):
            report(f"warning: {warning}")
        target_name = move.target.shown_name
        transfer_id = self._new_id()
        transfer = _Transfer(transfer_id, Pipes(self._requests))
        try:
            await self._store.update(lambda tx: _begin_move(tx, name, move, transfer_id))
            others = ", ".join(one for one in move.names if one != name)
            together = f", together with {others}" if others else ""
            report(f"copying to {target_name}{together}")
            for path in rules.unmoved_paths(self._store.view(), move):
                report(f"path {path} is not moved: its service gets what {target_name} has there")
            async with AsyncExitStack() as begun:
                async with cancellation.cancellable():
                    await self._prepare_nodes(begun, move, transfer_id, is_mirrored=is_mirrored)
                    began_s = self._clock.monotonic_s()
                    await self._copy_while_running(move, transfer, is_mirrored=is_mirrored)
                report("stopping the service")
                await self._stop_services(move, transfer_id)
                if not _is_whole(self._store.view(), move, self._clock.now()):
                    return False
                async with self.limited_outage(began_s):
                    async with cancellation.cancellable():
                        await self._copy_rest(move, transfer, report, is_mirrored=is_mirrored)
                    cancellation.decide(_undo_command(move))
                    await self._put_in_place(move, transfer_id)
                await self._store.update(lambda tx: _end_move(tx, move, transfer_id))
            for part in move.parts:  # the user's next command must find them there
                await self.until_reported(move.target, part.name)
            report(f"moved to {target_name}")
            for part in move.parts:
                state = self._store.view()
                if line := await leave_after_move(state, self._requests, part.source, part.name):
                    report(line)
        finally:
            await self._release(move.names, transfer_id)
        with log.warning_on(ClusterError, event="old copies are set aside later"):
            await self._store.update(lambda tx: record_old_copies(tx, move.names))
            await until_set_aside(self._store, move.names)
        return True

    async def _prepare_nodes(
        self, begun: AsyncExitStack, move: rules.Move, transfer_id: str, *, is_mirrored: bool
    ) -> None:
        """Have the nodes keep staging directories and mirrors until `begun` is closed."""
        for aside in move.old_copies:  # there may be no room for two copies
            await self._carry_out(move.target, steps.Remove(volume=aside))
        for part in move.parts:
            create = steps.Create(
                volume=part.name, transfer_id=transfer_id, labels=part.labels, is_move=True
            )
            await begun.enter_async_context(self._requests.begun(move.target, create))
            if is_mirrored:
                mirror = steps.KeepMirror(
                    volume=part.name, transfer_id=transfer_id, is_move=True, borrows=True
                )
                await begun.enter_async_context(self._requests.begun(part.source, mirror))

    async def _copy_while_running(
        self, move: rules.Move, transfer: _Transfer, *, is_mirrored: bool
    ) -> None:
        """Copy in several passes, so that little is left for the time when the services stop."""
        previous_bytes = None
        for _ in range(LIVE_PASSES):
            sent_bytes = await self._copy_changes(
                move, transfer, is_mirrored=is_mirrored, is_final=False
            )
            if not _is_worth_another_pass(sent_bytes, previous_bytes):
                return
            previous_bytes = sent_bytes

    async def _stop_services(self, move: rules.Move, transfer_id: str) -> None:
        """Stop the tasks that use the volumes, and wait for their end."""

        def close(tx: Transaction) -> None:
            _check_whole(tx, move)
            for part in move.parts:
                rules.check_no_bind_mount(tx.state, part.name, part.source)
                close_hold(tx, part.name, part.source, transfer_id)

        await self._store.update(close)
        for part in move.parts:
            await self._until_unused(part.name, part.source)

    async def _copy_rest(
        self, move: rules.Move, transfer: _Transfer, report: Report, *, is_mirrored: bool
    ) -> None:
        """Copy what has changed before the services stopped, and compare both sides."""
        report("copying the rest")
        await self._copy_changes(move, transfer, is_mirrored=is_mirrored, is_final=True)
        report("comparing")
        for part in move.parts:
            if not await self._is_equal(part, move.target, transfer.id):
                log.warning("transferred volume differs, copying everything", volume=part.name)
                clean = steps.Clean(volume=part.name, transfer_id=transfer.id, is_move=True)
                await self._carry_out(move.target, clean)
                await self._rsync(part, move.target, transfer, is_mirrored=False, is_final=True)
                if not await self._is_equal(part, move.target, transfer.id):
                    raise FailedPrecondition(f"volume {part.name} differs after the transfer")

    async def _put_in_place(self, move: rules.Move, transfer_id: str) -> None:
        for part in move.parts:
            place = steps.PutInPlace(volume=part.name, transfer_id=transfer_id, is_move=True)
            await self._carry_out(move.target, place)

    async def _copy_changes(
        self, move: rules.Move, transfer: _Transfer, *, is_mirrored: bool, is_final: bool
    ) -> int:
        """Copy what has changed since the last pass; return the number of bytes."""
        size = 0
        if is_mirrored:
            for node, names in move.sources:
                freeze = steps.Freeze(
                    volumes=names, transfer_id=transfer.id, is_move=True, is_final=is_final
                )
                await self._freeze(node, freeze)
        for part in move.parts:
            if is_mirrored:
                source = part.source, steps.SendPatches(volume=part.name, transfer_id=transfer.id)
                sink = move.target, steps.ApplyPatches(volume=part.name, transfer_id=transfer.id)
                size += await transfer.pipes.run(source, sink)
            size += await self._rsync(
                part, move.target, transfer, is_mirrored=is_mirrored, is_final=is_final
            )
        return size

    async def _rsync(
        self,
        part: rules.MovedVolume,
        target: Node,
        transfer: _Transfer,
        *,
        is_mirrored: bool,
        is_final: bool,
    ) -> int:
        """Run both ends of rsync; return the number of bytes that the source sends."""
        push = steps.Push(
            volume=part.name, transfer_id=transfer.id, is_mirrored=is_mirrored, is_final=is_final
        )
        stage = steps.Stage(
            volume=part.name, transfer_id=transfer.id, is_mirrored=is_mirrored, is_final=is_final
        )
        return await transfer.pipes.run((part.source, push), (target, stage))

    async def _is_equal(self, part: rules.MovedVolume, target: Node, transfer_id: str) -> bool:
        """Whether the staged files on `target` have the names and metadata of the source's."""
        of_staged = steps.Digest(volume=part.name, transfer_id=transfer_id)
        async with (
            time_limit(target, TRANSFER_TIMEOUT_S),
            self._requests.open(part.source, steps.Digest(volume=part.name)) as data,
            self._requests.open(target, of_staged) as copied,
        ):
            return await data.result() == await copied.result()

    # -- parts of all transfers --------------------------------------------------------------

    async def measure(
        self, node: Node, names: tuple[str, ...], *, is_move: bool = False, needed_bytes: int = 0
    ) -> Measures:
        """Return the sizes of those volumes that a node has, and the room on its disk.

        The node first gives up extra backups, if that makes room for `needed_bytes`.
        """
        step = steps.Measure(volumes=names, is_move=is_move, needed_bytes=needed_bytes)
        return await self._requests.ask(node, step, Measures, timeout_s=TRANSFER_TIMEOUT_S)

    async def _check_mirror(self, node: Node, found: Measures, otherwise: str) -> None:
        """Check that a node has room for a mirror, if need be in place of its extra backups."""
        needed_bytes = sum(found.sizes.values())
        if not found.can_clone and needed_bytes > found.room_bytes:
            found = await self.measure(node, tuple(found.sizes), needed_bytes=needed_bytes)
        rules.check_mirror(node, found, otherwise)

    async def until_reported(self, node: Node, name: str, directory: str | None = "") -> None:
        """Wait a moment for a node to report a new volume, which its tasks would miss otherwise.

        The volume must have taken over `directory`, unless that is None.
        """

        def is_reported(state: ClusterState) -> bool:
            volumes = (state.node(node.id) or node).volumes or ()
            return any(one.name == name and directory in (None, one.directory) for one in volumes)

        await wait_for_state(self._store, is_reported, limit_s=REPORTING_S, pause_s=_PAUSE_S)

    async def _freeze(self, node: Node, step: steps.Freeze) -> float:
        """Have a node update its mirrors; return for how many seconds it paused containers."""
        return await self._requests.ask(node, step, float, timeout_s=TRANSFER_TIMEOUT_S)

    async def _carry_out(self, node: Node, step: NodeStep) -> bytes:
        return await self._requests.carry_out(node, step, timeout_s=TRANSFER_TIMEOUT_S)

    @asynccontextmanager
    async def limited_outage(self, began_s: float) -> AsyncIterator[None]:
        """Limit the work for which services are stopped; its preparation began at `began_s`."""
        preparing_s = self._clock.monotonic_s() - began_s
        limit_s = STOPPED_S + STOPPED_PER_PREPARING * preparing_s
        try:
            async with asyncio.timeout(limit_s):
                yield
        except TimeoutError:
            text = f"the transfer has not ended {limit_s:.0f} s after the services were stopped"
            raise Unavailable(text, RUN_AGAIN) from None

    def check_can_hold(self, names: Sequence[str], node: Node) -> None:
        """Check that no transfer holds the volumes, and that their tasks may be stopped."""
        for name in names:
            check_free(self._store.view(), name)
            rules.check_pause(self._store.view(), name, node.id)

    @asynccontextmanager
    async def held(self, names: Sequence[str], node: Node, reason: str) -> AsyncIterator[str]:
        """Stop the tasks that use volumes on `node` until the end; yield the ID of the hold."""
        self.check_can_hold(names, node)
        hold = VolumeHold(id=self._new_id(), reason=reason)

        def begin(tx: Transaction) -> None:
            for name in names:
                hold_volume(tx, name, node, hold)

        try:
            await self._store.update(begin)
            for name in names:
                await self._until_unused(name, node)
            yield hold.id
        finally:
            await self._release(names, hold.id)

    async def _until_unused(self, name: str, node: Node) -> None:
        def have_changed(state: ClusterState) -> bool:
            return rules.users_on(state, name, node.id) != users

        deadline_s = self._clock.monotonic_s() + STOP_TIMEOUT_S
        while users := rules.users_on(self._store.view(), name, node.id):
            grace_s = max(user.grace_s for user in users)
            left_s = deadline_s + grace_s - self._clock.monotonic_s()
            if not await wait_for_state(
                self._store, have_changed, limit_s=left_s, pause_s=_PAUSE_S
            ):
                raise Unavailable(f"{users[0].name} does not stop")

    async def _release(self, names: Sequence[str], hold_id: str) -> None:
        """End a hold, and retry while the store is unavailable.

        A hold may exist even if its write was not confirmed, or its client went away. If this
        manager no longer leads, nothing is left to do, because a new leader ends all holds.
        """
        while True:
            try:
                await self._store.update(lambda tx: [release_volume(tx, n, hold_id) for n in names])
            except NotLeader:
                return
            except Unavailable:
                await asyncio.sleep(_PAUSE_S)
            else:
                return


def _is_worth_another_pass(sent_bytes: int, previous_bytes: int | None) -> bool:
    """Whether a pass has sent much, yet at most half as much as any pass before it."""
    is_shrinking = previous_bytes is None or sent_bytes <= previous_bytes // 2
    return sent_bytes > SMALL_BYTES and is_shrinking


def _undo_command(move: rules.Move) -> str:
    first = move.parts[0]
    return shlex.join(("stack", "volume", "move", first.name, first.source.shown_name))


def _begin_move(tx: Transaction, name: str, move: rules.Move, transfer_id: str) -> None:
    """Check a move again, and hold its volumes.

    Both happen in one transaction. Otherwise a service could start in between, and make the move
    fail at its end.
    """
    owner = preview_owning(tx.state, name)
    preview = preview_of(tx.state, owner)
    if preview is not None and preview.has_ended:
        raise FailedPrecondition(f"volume {name} is being removed with preview {owner}")
    moves, refusals = rules.plan_moves(tx.state, name, move.target, tx.now)
    if not moves:
        raise rules.no_way(name, move.target, refusals)
    planned = [(part.name, part.source.id) for part in move.parts]
    present = [(part.name, part.source.id) for part in moves[0].parts]
    if planned != present or move.old_copies != moves[0].old_copies:
        raise Unavailable(_CHANGED, RUN_AGAIN)
    hold = VolumeHold(id=transfer_id, reason=f"is being moved to {move.target.shown_name}")
    for part in move.parts:
        begin_transfer(tx, part.name, part.source, move.target, hold)


def _check_whole(tx: Transaction, move: rules.Move) -> None:
    if not _is_whole(tx.state, move, tx.now):
        raise Unavailable(_CHANGED, RUN_AGAIN)


def _is_whole(state: ClusterState, move: rules.Move, now: Timestamp) -> bool:
    """Whether no service has come to need storage that would stay behind."""
    places = VolumePlaces(state, now)
    names = rules.companions(state, move.names[0])
    homes = {places.home_of(name) for name in names if name not in move.names}
    return homes <= {None, move.target.id} and not rules.why_held(state, names, move.target)


def _end_move(tx: Transaction, move: rules.Move, transfer_id: str) -> None:
    """Make the target the home of the volumes, and replace the group's tasks on other nodes."""
    make_home(tx, move.names, transfer_id, move.target)
    for task in list(rules.left_behind(tx.state, move)):
        tx.update(with_desired_state(task, TaskState.SHUTDOWN, tx.now))


def make_home(tx: Transaction, names: Sequence[str], hold_id: str, node: Node) -> None:
    """End a hold, and make a node the home of all its volumes."""
    for name in names:
        if not release_volume(tx, name, hold_id, node):
            raise Unavailable("another leader has ended the transfer", RUN_AGAIN)
