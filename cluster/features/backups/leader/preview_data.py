"""Fills the volumes of a new preview from the backups of another stack; runs on the leader.

`rules.preview_data` makes the plan. Each moment of the source's backups becomes one restore into
other volumes (`restores`), which only reads the backups.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.backups.leader.restores import Restores
from cluster.features.backups.rules.other_volume import VolumePair, plan_pairs, source_on_node
from cluster.features.backups.rules.preview_data import (
    Copy,
    CopyGroup,
    DataPlan,
    WantedData,
    begin_filling,
    check_still_filling,
    end_filling,
)
from cluster.features.backups.rules.restore_plan import RestoreOptions
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.rules import lack_of_room
from cluster.locality.homes import homes_of
from cluster.model.nodes.node import Node
from cluster.model.stack import Preview
from cluster.model.token import DeployToken
from cluster.store.transaction import ClusterStore


class PreviewData:
    """Runs the jobs that fill previews."""

    def __init__(self, store: ClusterStore, volumes: VolumeControl, restores: Restores) -> None:
        self._store = store
        self._volumes = volumes
        self._restores = restores

    def begin(self, wanted: WantedData, plan: DataPlan, token: DeployToken | None) -> str:
        """Begin to fill a preview, and return the ID of the job.

        A pipeline that was cancelled and started again follows the job of its first run.
        """
        names = tuple(part.target for part in plan.parts)
        purpose = f"fill {names} from {wanted.source} for {token.id if token else ''}"
        return self._volumes.start(names, partial(self._fill, wanted, plan), purpose, token=token)

    async def _fill(self, wanted: WantedData, plan: DataPlan, report: Report) -> None:
        name = wanted.preview
        begun = await self._store.update(lambda tx: begin_filling(tx, wanted))
        for group in plan.groups:
            node = await self._node_with_room(group)
            for copies in _by_moment(group.copies):
                await self._restore(name, begun, copies, node, report)
        await self._store.update(lambda tx: end_filling(tx, name, begun, plan.parts))

    async def _node_with_room(self, group: CopyGroup) -> Node:
        names = tuple(copy.part.target for copy in group.copies)
        needed_bytes = sum(copy.size_bytes for copy in group.copies)
        refusal = ""
        for node in group.nodes:
            refusal = lack_of_room(needed_bytes, await self._volumes.transfers.measure(node, names))
            if not refusal:
                return node
        last = group.nodes[-1].shown_name
        raise FailedPrecondition(f"no node has room for {', '.join(names)} ({last}: {refusal})")

    async def _restore(
        self, name: str, begun: Preview, copies: Sequence[Copy], node: Node, report: Report
    ) -> None:
        """Restore the backups of one moment, unless the preview is removed meanwhile."""
        pairs = [copy.part for copy in copies]
        plan = plan_pairs(source_on_node(pairs[0].source, copies[0].backups), pairs, node)
        plan = plan._replace(options=RestoreOptions(keeps_former=False))  # of a fill that failed
        try:
            await self._restores.replace(
                plan, report, lambda tx: check_still_filling(tx.state, name, begun)
            )
        except ClusterError:
            await self._remove_remains(name, begun, pairs, node)
            raise

    async def _remove_remains(
        self, name: str, begun: Preview, parts: Sequence[VolumePair], node: Node
    ) -> None:
        """Remove the empty volumes of a failed restore, which would tie the next to their node."""
        for part in parts:
            with suppress(ClusterError):  # they go with the preview then
                check_still_filling(self._store.view(), name, begun)
                if part.target not in homes_of(self._store.view()):
                    await self._volumes.remove(part.target, node)


def _by_moment(copies: Sequence[Copy]) -> list[list[Copy]]:
    """Group the copies that come from the same set of backups."""
    found: dict[tuple[str, ...], list[Copy]] = {}
    for copy in copies:
        found.setdefault(copy.backups.names, []).append(copy)
    return list(found.values())
