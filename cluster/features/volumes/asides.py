"""Decides how long replaced data is kept, and what the undo of a restore brings back; pure.

An *aside* is a volume that keeps such data. Its name ends with the time of the restore, its
*stamp*. The asides that a lost node makes when it returns are kept until a user removes them.
So are the old copies of moved volumes (`cluster.locality.old_copies`).
"""

import functools
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from cluster.errors import RUN_AGAIN, FailedPrecondition, NotFound, Unavailable
from cluster.locality.exchanges import exchanges_in, exchanges_on
from cluster.locality.homes import left_volumes
from cluster.locality.left_volumes import aside_name, aside_stem
from cluster.locality.old_copies import is_being_set_aside, old_copy_on
from cluster.model.ids import VOLUME_NAME, NodeId
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import Labels
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume_exchange import KEPT_UNTIL_LABEL, TOGETHER_LABEL
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.store.backup_pins import pins_in
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.well_known import NAMESPACE_LABEL

ASIDE_DAYS: Final = 3
"""A wrong restore may show only after a weekend. The data takes its full room until then."""

ASIDE_NS: Final = ASIDE_DAYS * 24 * 3600 * SECOND_NS

_NEWEST_KEPT: Final = 2
"""Repeated restores must not fill a disk, so a volume keeps only so many of its newest asides. It
also keeps the oldest, which has the last writes if a user tries one backup after the other."""

_MOST_DIGITS: Final = 12  # of a number in a label, which a node may report in any length


class Aside(NamedTuple):
    """A volume on a node, with the data that the volume `former` had."""

    name: str
    former: str
    node: Node
    labels: Labels

    @property
    def stamp(self) -> str:
        """The time at which it was set aside, as a text that sorts in order."""
        return self.name.rpartition("-aside-")[2]

    @property
    def until(self) -> Timestamp:
        """When it is deleted; 0 for never."""
        return kept_until(self.labels)


def kept_until(labels: Labels) -> Timestamp:
    """Return when the aside with these labels is deleted; 0 for never."""
    return Timestamp(_number(labels, KEPT_UNTIL_LABEL) * SECOND_NS)


def aside_labels(name: str, stack: str, at: Timestamp, together: int) -> Labels:
    """Return the labels of the aside that a restore makes of a volume."""
    labels = {
        ASIDE_LABEL: name,
        KEPT_UNTIL_LABEL: str((at + ASIDE_NS) // SECOND_NS),
        TOGETHER_LABEL: str(together),
    }
    return {**labels, NAMESPACE_LABEL: stack} if stack else labels


def undo_command(aside: str) -> str:
    """Return the command that brings back an aside, and the others of its restore."""
    return f"stack backup restore --undo {aside}"


@functools.lru_cache(maxsize=1)  # the leader asks again and again
def asides_on(nodes: Table[Node]) -> Sequence[Aside]:
    """Return the asides that nodes report, the oldest first."""
    found = [
        Aside(volume.name, volume.labels[ASIDE_LABEL], node, volume.labels)
        for node in nodes
        for volume in node.volumes or ()
        if VOLUME_NAME.fullmatch(volume.labels.get(ASIDE_LABEL, ""))
        if volume.name.rpartition("-aside-")[0] == aside_stem(volume.labels[ASIDE_LABEL])
    ]
    return sorted(found, key=lambda aside: (aside.stamp, aside.name))


def replaced_data(state: ClusterState) -> list[Aside]:
    """Return the asides that are no old copies, the oldest first."""
    every = asides_on(state.nodes)
    return [one for one in every if old_copy_on(state, one.former, one.node) != one.name]


def check_no_old_copy(state: ClusterState, name: str, node: Node) -> None:
    """Refuse to let services begin empty on a node where the user may expect the old copy."""
    if is_being_set_aside(state, name, node):
        raise Unavailable(f"{node.shown_name} is setting its old copy of {name} aside", RUN_AGAIN)
    if aside := old_copy_on(state, name, node):
        raise FailedPrecondition(
            f"{node.shown_name} has set its old copy of volume {name} aside",
            f"go on with that data with `{undo_command(aside)}`, or remove it with `stack volume"
            f" rm {aside}` to begin empty",
        )


def expired_asides(state: ClusterState, now: Timestamp) -> list[Aside]:
    """Return the asides that are to be deleted now; none that a service, restore or pin needs."""
    expired: list[Aside] = []
    places = {(aside.former, aside.node.id) for aside in asides_on(state.nodes) if aside.until}
    exchanged = {exchange.volume for exchange in exchanges_in(state)}
    for name, node_id in sorted(places):
        timed = _timed(state, name, node_id)
        surplus = timed[1:-_NEWEST_KEPT]
        if name not in exchanged:
            expired += (aside for aside in timed if aside.until <= now or aside in surplus)
    if not expired:
        return []
    mounted = {name for service in state.services for name in volumes_of_service(service)}
    pinned = {aside_name(name, at) for pin in pins_in(state) for name, at in pin.moments.items()}
    unused = (aside for aside in expired if aside.name not in mounted | pinned)
    return [aside for aside in unused if aside.node.status.state == "ready"]


def set_aside_together(state: ClusterState, name: str) -> list[Aside]:
    """Return the asides of one restore; `name` is one of them, or a volume for its last restore.

    Raises:
        ClusterError: there are none, or not all of them can be brought back.
    """
    every = replaced_data(state)
    old_copies = [aside for aside in asides_on(state.nodes) if aside not in every]
    if any(aside.name == name for aside in old_copies):
        every = old_copies
    named = [aside for aside in every if name in (aside.name, aside.former)]
    if not named:
        raise NotFound(
            f"no node has set data of volume {name} aside: a restore keeps it for {ASIDE_DAYS}"
            " days, and a lost node sets it aside when it is back",
            "see `stack volume ls`",
        )
    first = named[-1]
    found = [first, *(aside for aside in every if aside != first and _belong(first, aside))]
    together = max(_number(aside.labels, TOGETHER_LABEL) for aside in found)
    if sum(bool(aside.until) for aside in found) < together:
        raise FailedPrecondition(
            f"that restore has set {together} volumes aside, and some of them are gone",
            f"to bring back only {first.former}, run `stack volume save {first.name} -o FILE` and"
            f" `stack volume load {first.former} -i FILE`",
        )
    for aside in found:
        _check_usable(state, aside, found)
    return found


def about_present_data(
    state: ClusterState, targets: Mapping[str, Node], *, keeps_former: bool
) -> list[str]:
    """Say what becomes of the data that volumes have before they are restored on these nodes."""
    present = [name for name, node in targets.items() if node.has_volume(name)]
    if not present:
        return []
    subject = f"The present data of {', '.join(present)}"
    if not keeps_former:
        return [f"{subject} is deleted, so this cannot be undone."]
    sentences = [f"{subject} is set aside for {ASIDE_DAYS} days, so this can be undone."]
    for name in present:
        sentences += (
            f"Volume {aside.name} of an earlier restore is deleted, as only the oldest and the"
            f" last {_NEWEST_KEPT} are kept."
            for aside in _timed(state, name, targets[name].id)[1 : 1 - _NEWEST_KEPT]
        )
    return sentences


def _belong(first: Aside, other: Aside) -> bool:
    """Whether one restore has made both. Only restores take care that their stamps differ."""
    is_of_restore = bool(first.until and other.until)
    is_related = is_of_restore or stack_of(first.labels) == stack_of(other.labels)
    return first.stamp == other.stamp and is_related


def _check_usable(state: ClusterState, aside: Aside, together: Sequence[Aside]) -> None:
    node = aside.node
    if node.status.state != "ready":
        raise Unavailable(
            f"volume {aside.name} is on {node.shown_name}, which is {node.status.state}"
        )
    if sum(other.former == aside.former for other in together) > 1:
        raise FailedPrecondition(
            f"several nodes have a volume {aside.name}",
            f"remove the wrong ones with `stack volume rm --node NODE {aside.name}`",
        )
    is_unsettled = any(one.volume == aside.former for one in exchanges_on(state, node))
    left = (one for one, there in left_volumes(state) if there.id == node.id)
    if is_unsettled or any(
        one.aside.endswith(aside.stamp) and node.has_volume(one.name) for one in left
    ):
        raise Unavailable(f"{node.shown_name} is still setting volumes aside", RUN_AGAIN)


def _timed(state: ClusterState, name: str, node_id: NodeId) -> list[Aside]:
    """Return a volume's asides on a node that are kept for a time, the oldest first."""
    own = (aside for aside in asides_on(state.nodes) if aside.former == name)
    return [aside for aside in own if aside.until and aside.node.id == node_id]


def _number(labels: Labels, key: str) -> int:
    text = labels.get(key, "")
    return int(text) if text.isdecimal() and len(text) < _MOST_DIGITS else 0
