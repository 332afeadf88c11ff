"""Directs a node to turn one of its directories into the data of a volume.

`cluster.features.volumes.take_overs` has the rules. The node changes the volume in one step, and
one log entry then records the volume's home and its path. If the work is interrupted between the
two, repeating the request finishes it, as the node then finds nothing left to do.

The volume's *home* is the node that has its data. Data that the volume had before is *set aside*:
it is kept in a volume with another name.
"""

from typing import Final

from cluster.dispatcher.node_requests import NodeRequests
from cluster.features.volumes import steps, take_overs
from cluster.features.volumes.leader.transfers import VolumeTransfers, make_home
from cluster.features.volumes.take_overs import SetAside, TakeOver
from cluster.locality.homes import check_free, homes_of
from cluster.locality.left_volumes import aside_name
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.runtime.clock import Clock
from cluster.store.transaction import ClusterStore, Transaction

STEP_TIMEOUT_S: Final = 600.0


class TakeOvers:
    """Takes directories over, on the leader."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, transfers: VolumeTransfers
    ) -> None:
        self._store = store
        self._requests = requests
        self._clock = clock
        self._transfers = transfers

    async def try_out(self, wanted: TakeOver) -> list[SetAside]:
        """Do a dry run of `carry_out`, with the same result and errors; nothing changes."""
        node = take_overs.checked_node(self._store.view(), wanted)
        others = take_overs.other_places(self._store.view(), wanted)
        found = await self._inspect_and_check(node, others, wanted)
        aside = aside_name(wanted.volume, self._clock.now())
        return take_overs.data_set_aside(self._store.view(), found, aside)

    async def carry_out(self, wanted: TakeOver) -> list[SetAside]:
        """Take the directory over, and return the former data that was set aside.

        Raises:
            AlreadyExists: the volume has data, and the request does not replace it.
            ClusterError: the node cannot do it; the request may be repeated.
        """
        name = wanted.volume
        now = self._clock.now()
        aside = aside_name(name, now)
        node = take_overs.checked_node(self._store.view(), wanted)
        others = take_overs.other_places(self._store.view(), wanted)
        found = await self._inspect_and_check(node, others, wanted)
        home = homes_of(self._store.view()).get(name)
        is_done = found == {node.id: "same"} and (home is None or home.node_id == node.id)
        if is_done:  # no task has to stop
            await self._take(node, wanted, aside)

            def confirm(tx: Transaction) -> None:
                check_free(tx.state, name)
                take_overs.record_take_over(tx, wanted, [], now)

            await self._store.update(confirm)
            return []
        async with self._transfers.held([name], node, "takes over a directory") as hold_id:
            # Look again, as tasks may have written to the volume meanwhile.
            found = await self._inspect_and_check(node, others, wanted)
            await self._take(node, wanted, aside)

            def end(tx: Transaction) -> None:
                make_home(tx, [name], hold_id, node)
                take_overs.record_take_over(tx, wanted, others, now)

            await self._store.update(end)
        return take_overs.data_set_aside(self._store.view(), found, aside)

    async def _inspect_and_check(
        self, node: Node, others: list[Node], wanted: TakeOver
    ) -> take_overs.Found:
        """Return what each node has in the volume; raise if data there forbids the take-over."""
        look = steps.LookAtDirectory(
            volume=wanted.volume, directory=wanted.directory, file_name=wanted.file_name
        )
        found: dict[NodeId, steps.Holding] = {node.id: await self._ask(node, look)}
        for other in others:
            if other.status.state == "ready":
                found[other.id] = await self._ask(other, steps.LookAtVolume(volume=wanted.volume))
            else:
                found[other.id] = take_overs.reported_holding(other, wanted.volume)
        take_overs.check_no_data(self._store.view(), wanted, found)
        return found

    async def _ask(
        self, node: Node, step: steps.LookAtDirectory | steps.LookAtVolume
    ) -> steps.Holding:
        seen = await self._requests.ask(node, step, steps.Seen, timeout_s=STEP_TIMEOUT_S)
        return seen.holding

    async def _take(self, node: Node, wanted: TakeOver, aside: str) -> None:
        step = steps.TakeDirectory(
            volume=wanted.volume,
            directory=wanted.directory,
            file_name=wanted.file_name,
            labels=wanted.all_labels,
            aside=aside if wanted.replace else "",
        )
        await self._requests.carry_out(node, step, timeout_s=STEP_TIMEOUT_S)
        await self._transfers.until_reported(node, wanted.volume, wanted.directory)
