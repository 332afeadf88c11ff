"""Defines the plan of a restore: which volume gets its data from where, and on which node.

`own_backups`, `other_volume`, `snapshot_restores` and `undo` make such plans, and `leader.restores`
carries all of them out in the same way.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from cluster.errors import FailedPrecondition
from cluster.features.backups.rules.groups import BackupSet, below_dumps, desired_backups
from cluster.features.volumes.asides import Aside, about_present_data
from cluster.features.volumes.directory_rules import about_directories
from cluster.locality.fronts.warnings import move_warnings
from cluster.locality.homes import check_free
from cluster.locality.renewal import is_renewable
from cluster.locality.storage import Storage, storage_map
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.spec_struct import Labels
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import OffsiteSnapshot
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.state import ClusterState

DAMAGE_HINT: Final = "--allow-damaged restores it anyway, and names the bad files"


class OnNode(NamedTuple):
    """A backup that the node `keeper` has."""

    keeper: Node
    backup: VolumeBackup


class AtDestination(NamedTuple):
    """An off-site snapshot of a volume."""

    volume: str
    snapshot: OffsiteSnapshot


DataSource = OnNode | AtDestination | Aside


class RestorePart(NamedTuple):
    """One volume of a restore."""

    volume: str
    node: Node
    labels: Labels  # with which the volume is created if the node lacks it
    source: DataSource
    taken_at: Timestamp = Timestamp(0)
    is_lost: bool = False  # the restore is refused if the volume's node comes back first
    dump_reader: str | None = None  # a service, or "" for any; None for the one that is deployed
    paths: tuple[str, ...] = ()  # that the node must have, as the services mount them

    @property
    def is_dump(self) -> bool:
        """Whether a service has to read the data from a dump."""
        match self.source:
            case OnNode():
                return self.source.backup.is_dump
            case AtDestination():
                return self.source.snapshot.is_dump
            case Aside():
                return False


class RestoreOptions(NamedTuple):
    """What a user can choose for any restore."""

    keeps_former: bool = True
    allows_damage: bool = False


USUAL_OPTIONS: Final = RestoreOptions()


class RestorePlan(NamedTuple):
    """Volumes that get other data, all or none.

    Attributes:
        notes: sentences about their source.
        passed_over: the volumes whose newest backup is out of reach, and that get an older one.
        about_rest: those of the notes that say what to do about their stack's other lost data.
    """

    parts: Sequence[RestorePart]
    notes: Sequence[str] = ()
    options: RestoreOptions = USUAL_OPTIONS
    advises_undo: bool = True
    passed_over: Sequence[str] = ()
    about_rest: Sequence[str] = ()

    @property
    def targets(self) -> dict[str, Node]:
        """The node of each volume."""
        return {part.volume: part.node for part in self.parts}

    @property
    def outcome(self) -> str:
        """What the user is told at the end."""
        there = ", ".join(sorted({part.node.shown_name for part in self.parts}))
        then = " and ".join(sorted({time_text(part.taken_at) for part in self.parts}))
        first = self.parts[0]
        if isinstance(first.source, Aside):
            return f"the former data is back on {there}"
        if all(part.is_lost for part in self.parts):
            return f"recovered on {there}"
        is_offsite = isinstance(first.source, AtDestination)
        origin = first.source.backup if isinstance(first.source, OnNode) else first.source
        if is_offsite or origin.volume != first.volume:
            return f"restored on {there} from the backup of {origin.volume} of {then}"
        return f"restored to {then} on {there}"


def parts_from(chosen: BackupSet, node: Node) -> list[RestorePart]:
    """Return the parts that give volumes their own backups on a node."""
    return [
        RestorePart(
            one.volume,
            node,
            one.labels,
            OnNode(chosen.node, one),
            min(chosen.taken_at, one.taken_at),  # a volume without room may have an older backup
        )
        for one in chosen.backups
    ]


def joined(plans: Sequence[RestorePlan]) -> RestorePlan:
    """Return one plan that does all of some plans, which have the same options."""
    parts = {part.volume: part for plan in plans for part in plan.parts}
    notes = dict.fromkeys(note for plan in plans for note in plan.notes)
    return RestorePlan(list(parts.values()), list(notes), plans[0].options)


def check_restorable(state: ClusterState, parts: Sequence[RestorePart]) -> None:
    """Check that volumes which are in use can take these backups now."""
    desired = desired_backups(state)
    for part in parts:
        name = part.volume
        check_free(state, name)
        is_mounted = bool(storage_map(state).group_of(Storage("volume", name)).services)
        can_read_dump = name in desired and desired[name].policy.restore
        if part.is_dump and not can_read_dump and (is_mounted or isinstance(part.source, OnNode)):
            raise FailedPrecondition(
                f"the backup of volume {name} is a dump, and no service has a command that"
                " reads it: deploy the volume with dump and restore in x-stack first"
            )


def consequences_of(state: ClusterState, plan: RestorePlan) -> list[str]:
    """Return all that a user must know before a restore, a sentence each."""
    sentences = list(plan.notes)
    by_moment: dict[Timestamp, list[str]] = {}
    for part in plan.parts:
        by_moment.setdefault(part.taken_at, []).append(part.volume)
    if len(by_moment) > 1:
        moments = (f"{', '.join(names)} from {time_text(at)}" for at, names in by_moment.items())
        sentences.append(
            f"The volumes come from different moments, and may not match: {'; '.join(moments)}."
        )
    keeps_former = plan.options.keeps_former
    sentences += about_present_data(state, plan.targets, keeps_former=keeps_former)
    sentences += (f"The {warning}." for warning in move_warnings(state, plan.targets))
    return sentences + about_directories(state, plan.targets)


def about_replacement(names: Iterable[str], node: Node, taken_at: Timestamp) -> list[str]:
    """Say that volumes go back to an earlier moment."""
    return [
        (
            f"The data of {', '.join(names)} on {node.shown_name} is replaced by that of"
            f" {time_text(taken_at)}, which lacks what was written since."
        ),
        "The services that use it stop for a moment.",
    ]


def about_unchanged(state: ClusterState, plan: RestorePlan, names: Iterable[str]) -> list[str]:
    """Name those of these volumes that have data, and that a plan leaves as they are."""
    dumps = [part.volume for part in plan.parts if part.is_dump]
    replaced = {*plan.targets, *below_dumps(state, dumps)}
    return [
        f"Volume {name} has no backup from that time, and is unchanged."
        for name in sorted(set(names) - replaced)
        if not is_renewable(state, name)
    ]


def about_other_moment(names: Iterable[str], arguments: str) -> str:
    """Say that some volumes of a stack are not restored, and which `arguments` restore them too."""
    return (
        f"The data of {', '.join(names)} stays at a different moment, and may not match:"
        f" `stack backup restore {arguments}` restores the whole stack."
    )
