"""Copies the data of a volume to another node, to a client as an archive, or from such an archive.

The data of a volume stays whole on the node where it is until a copy is complete and equal. The
copy grows beside the volume of the other node, where no container sees it, and then takes its place
in one step. Only after that does one log entry make the other node the volume's home. Until that
entry the volume is held: tasks that use it are stopped for the end of the copy, and others do not
start. A new leader ends all holds, and nodes remove what a copy needed when its requests end. So
whatever dies while a volume is copied, its service continues with one whole side, and the command
can be run again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from typing import Final

from cluster.clock import Clock
from cluster.dispatcher.node_requests import NodeRequests, time_limit
from cluster.dispatcher.volume_plans import (
    Copy,
    check_pause,
    check_release,
    plan_copy,
    source_of,
    users_on,
)
from cluster.errors import FailedPrecondition, NotLeader, Unavailable
from cluster.log import log
from cluster.model.ids import NewId
from cluster.model.node import Node
from cluster.model.volume import VolumeHold, VolumeStep
from cluster.store.transaction import ClusterStore, Transaction
from cluster.store.volume_homes import (
    begin_copy,
    check_free,
    claim_home,
    close_hold,
    hold_volume,
    release_volume,
)

COPY_TIMEOUT_S: Final = 24 * 3600.0
"""A limit for one pass over a volume; a node that goes away is noticed at once."""

NODE_TIMEOUT_S: Final = 1800.0
"""How long a node may read files without finding a change; that it is gone is noticed sooner."""

CLIENT_TIMEOUT_S: Final = 300.0
"""A client that is silent for longer counts as gone."""

STEP_TIMEOUT_S: Final = 60.0
STOP_TIMEOUT_S: Final = 180.0
"""How long tasks may take to stop, beyond their grace period."""

SMALL_BYTES: Final = 32 * 1024 * 1024
"""So little data is left to the pass while the service is stopped."""

LIVE_PASSES: Final = 4
_POLL_S: Final = 0.1

Report = Callable[[str], None]
"""Takes a text that shows users the progress."""


class VolumeCopies:
    """Carries out copies on the leader."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, new_id: NewId
    ) -> None:
        """Copy between the nodes in `store` by `requests`."""
        self._store = store
        self._requests = requests
        self._clock = clock
        self._new_id = new_id

    async def move(self, name: str, target: Node | None, report: Report) -> None:
        """Copy a volume to another node, and let its service continue there.

        Args:
            name: the volume.
            target: the node; None for the one with the fewest tasks.
            report: gets a text for each step.

        Raises:
            FailedPrecondition: the volume cannot be moved there, or the copy differs.
            Unavailable: a node or the leader went away; the data stayed where it was.
        """
        copy_id = self._new_id()
        step = partial(VolumeStep, volume=name, copy=copy_id)
        try:
            copy = await self._store.update(lambda tx: _begin_move(tx, name, target, copy_id))
            if copy is None:
                report("is there already")
                return
            there = copy.target.shown_name
            report(f"copying to {there}")
            async with (
                self._begun(copy.source, step(action="keep")),
                self._begun(copy.target, step(action="create", labels=copy.labels)),
            ):
                last = 0
                for number in range(LIVE_PASSES):
                    size = await self._pass(copy, step)
                    if size <= SMALL_BYTES or (number and size > last // 2):
                        break
                    last = size
                report("stopping the service")
                await self._store.update(lambda tx: close_hold(tx, name, copy.source, copy_id))
                await self._until_unused(name, copy.source)
                report("copying the rest")
                await self._pass(copy, partial(step, is_final=True))
                report("comparing")
                if not await self._is_equal(copy, step):
                    log.warning("copy of a volume differs, copying everything", volume=name)
                    for node in (copy.source, copy.target):
                        await self._requests.carry_out(
                            node, step(action="clean"), timeout_s=COPY_TIMEOUT_S
                        )
                    await self._pass(copy, partial(step, is_final=True))
                    if not await self._is_equal(copy, step):
                        raise FailedPrecondition(f"the copy of volume {name} differs")
                await self._requests.carry_out(
                    copy.target, step(action="place"), timeout_s=COPY_TIMEOUT_S
                )
                if not await self._store.update(
                    lambda tx: release_volume(tx, name, copy_id, copy.target)
                ):
                    raise Unavailable("another leader has ended the move: run it again")
            report(f"moved to {there}")
        finally:
            await self._release(name, copy_id)

    async def save(
        self, name: str, *, when: str, write: Callable[[bytes], Awaitable[None]]
    ) -> None:
        """Pass an archive of a volume to `write`.

        Args:
            name: the volume.
            when: "paused", "stopped" or "running": what its containers are meanwhile.
            write: takes each chunk.

        Raises:
            ClusterError: the archive is incomplete.
        """
        node = source_of(self._store.view(), name, self._clock.now())
        is_stopped = when == "stopped"
        step = VolumeStep(
            action="send", volume=name, is_paused=when == "paused", is_final=is_stopped
        )
        async with (
            self._held(name, node, "is being saved") if is_stopped else nullcontext(),
            self._requests.open(node, step) as request,
        ):
            await _pass_on(request.chunks(), write, CLIENT_TIMEOUT_S)

    async def load(self, name: str, node: Node, data: AsyncIterator[bytes], report: Report) -> None:
        """Replace the data of a volume by an archive.

        Nothing changes before the whole archive has arrived undamaged.

        Args:
            name: the volume; it is created if necessary.
            node: where its data is to be from now on.
            data: the archive.
            report: gets a text for each step.

        Raises:
            ClusterError: the volume is as it was.
        """
        check_release(node)
        check_free(self._store.view(), name)
        check_pause(self._store.view(), name, node.id)
        await self._store.update(lambda tx: claim_home(tx, name))
        step = partial(VolumeStep, volume=name, copy=self._new_id())
        async with self._begun(node, step(action="create")):
            report("receiving")
            await self._fill(node, step(action="receive"), data, CLIENT_TIMEOUT_S)
            report("stopping the service")
            async with self._held(name, node, "is being loaded") as hold:
                report("replacing the data")
                await self._requests.carry_out(
                    node, step(action="replace"), timeout_s=COPY_TIMEOUT_S
                )
                if not await self._store.update(lambda tx: release_volume(tx, name, hold.id, node)):
                    raise Unavailable("another leader has ended the load: run it again")
        report("loaded")

    # -- parts -------------------------------------------------------------------------------

    @asynccontextmanager
    async def _begun(self, node: Node, step: VolumeStep) -> AsyncIterator[None]:
        """Begin a copy on a node, which in the end removes what the copy has needed there."""
        async with self._requests.open(node, step) as request:
            async with time_limit(node, STEP_TIMEOUT_S):
                await request.head()
            yield

    async def _pass(self, copy: Copy, step: Callable[..., VolumeStep]) -> int:
        """Copy what has changed since the last pass; return the number of bytes."""
        async with self._requests.open(copy.source, step(action="send")) as source:
            chunks = source.chunks()
            return await self._fill(copy.target, step(action="stage"), chunks, NODE_TIMEOUT_S)

    async def _fill(
        self, node: Node, step: VolumeStep, data: AsyncIterator[bytes], idle_timeout_s: float
    ) -> int:
        """Have a node receive data, and return the number of bytes once it has all."""
        async with time_limit(node, COPY_TIMEOUT_S), self._requests.open(node, step) as target:
            size = await _pass_on(data, target.send, idle_timeout_s)
            await target.send_end()
            await target.result()
            return size

    async def _is_equal(self, copy: Copy, step: Callable[..., VolumeStep]) -> bool:
        async with (
            time_limit(copy.target, COPY_TIMEOUT_S),
            self._requests.open(copy.source, step(action="digest", copy="")) as data,
            self._requests.open(copy.target, step(action="digest")) as copied,
        ):
            return await data.result() == await copied.result()

    @asynccontextmanager
    async def _held(self, name: str, node: Node, reason: str) -> AsyncIterator[VolumeHold]:
        """Stop the tasks that use a volume on `node`, and hold them back until the end."""
        check_pause(self._store.view(), name, node.id)
        hold = VolumeHold(id=self._new_id(), reason=reason)
        try:
            await self._store.update(lambda tx: hold_volume(tx, name, node, hold))
            await self._until_unused(name, node)
            yield hold
        finally:
            await self._release(name, hold.id)

    async def _until_unused(self, name: str, node: Node) -> None:
        deadline_s = self._clock.monotonic_s() + STOP_TIMEOUT_S
        while users := users_on(self._store.view(), name, node.id):
            grace_s = max(user.grace_s for user in users)
            if self._clock.monotonic_s() > deadline_s + grace_s:
                raise Unavailable(f"{users[0].name} does not stop")
            await asyncio.sleep(_POLL_S)

    async def _release(self, name: str, hold_id: str) -> None:
        """End a hold, however busy the store is; a new leader has ended it already.

        There may be one even if it could not be confirmed, or its client went away.
        """
        while True:
            try:
                await self._store.update(lambda tx: release_volume(tx, name, hold_id))
            except NotLeader:
                return
            except Unavailable:
                await asyncio.sleep(_POLL_S)
            else:
                return


async def _pass_on(
    data: AsyncIterator[bytes], send: Callable[[bytes], Awaitable[None]], idle_timeout_s: float
) -> int:
    """Send data on, and return the number of bytes.

    Raises:
        Unavailable: one end did not continue for `idle_timeout_s`.
    """
    size, loop = 0, asyncio.get_running_loop()
    try:
        async with asyncio.timeout(idle_timeout_s) as limit:
            async for chunk in data:
                await send(chunk)
                size += len(chunk)
                limit.reschedule(loop.time() + idle_timeout_s)
    except TimeoutError as error:
        raise Unavailable("the other end of the copy does not continue") from error
    return size


def _begin_move(tx: Transaction, name: str, target: Node | None, copy_id: str) -> Copy | None:
    """Decide how to move a volume, and hold it; None if it is there already.

    In one transaction, as a service that starts in between could stop the move at its end.
    """
    copy = plan_copy(tx.state, name, target, tx.now)
    if copy is not None:
        hold = VolumeHold(id=copy_id, reason=f"is being moved to {copy.target.shown_name}")
        begin_copy(tx, name, copy.source, copy.target, hold)
    return copy
