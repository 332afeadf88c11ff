"""Finds the backups from before a volume has shrunk, and says when that deserves a warning.

A volume has *shrunk* if it has a fraction of its former size, or has become empty. Its backups go
on, on nodes and off-site, and `held_moments` keeps at most two from before.

An inbox shrinks all day. So a size is *usual* for a volume once it has shrunk from it twice, and
has grown in between without a restore. Nobody is warned of the loss of a usual size.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.groups import BackupGroup, current_backups, group_of
from cluster.features.backups.rules.offsite import saved_of
from cluster.locality.homes import homes_of
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Saved
from cluster.model.volumes.volume import BackupSize, Shrinkage, VolumeBackup
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import DEFAULT_KEEP_DAYS, ID_CHARACTERS
from stack.engine_api.wording import format_size

SHRUNK_BY: Final = 4
SHRUNK_FROM_BYTES: Final = 64 * 1024
"""A volume has shrunk if a backup of at least this size is so many times larger than the newest."""

_DAY_NS: Final = 24 * 3600 * SECOND_NS

_USUAL_WITHIN_NS: Final = 32 * _DAY_NS
"""A volume that has not shrunk for so long has no usual size; a monthly export keeps its own."""


class VolumeWarning(NamedTuple):
    """A problem of a volume's backups, as the words that follow its name, and the remedy."""

    problem: str
    remedy: str


def size_of(backup: VolumeBackup) -> BackupSize:
    """Return the size of a backup, in which files without content count as one byte."""
    size_bytes = 0 if backup.is_empty else max(1, backup.size_bytes)
    return BackupSize(at=backup.taken_at, size_bytes=size_bytes, is_dump=backup.is_dump)


def offsite_sizes(saved: Saved) -> list[BackupSize]:
    """Return the sizes of a volume's snapshots from before shrinking, and of its newest one."""
    if not saved.at or saved.is_dump is None:
        return []
    newest = BackupSize(at=saved.at, size_bytes=saved.size_bytes, is_dump=saved.is_dump)
    return [*saved.before_shrinking, newest]


def has_shrunk(before: VolumeBackup, after: VolumeBackup) -> bool:
    """Whether a volume has shrunk between two backups; a dump is not compared with files."""
    return _has_shrunk(size_of(before), size_of(after))


def before_shrinking(sizes: Iterable[BackupSize]) -> list[BackupSize]:
    """Return the backups of one volume that stay because it has shrunk, the larger first.

    If it has shrunk in several steps, these are the backups from before the first and the last one.
    So a backup in the middle of a deletion does not take the place of the last full one.
    """
    steps: list[BackupSize] = []
    for size in sorted(sizes, key=lambda size: -size.at):
        if not steps or _has_shrunk(size, steps[-1]):
            steps.append(size)
    larger = steps[1:]
    return [larger[-1], larger[0]] if len(larger) > 1 else larger


def last_full_extras(backups: Sequence[VolumeBackup]) -> Iterator[VolumeBackup]:
    """Yield the extra backups from before a volume has shrunk, if no regular one is from then.

    That happens when a volume has grown again, and is then restored to the time when it was empty.
    """
    for name in sorted({backup.volume for backup in backups if backup.is_extra}):
        intact = (backup for backup in backups if backup.volume == name and not backup.is_damaged)
        by_size = {size_of(backup): backup for backup in intact}
        if not before_shrinking(size for size, backup in by_size.items() if not backup.is_extra):
            yield from (by_size[size] for size in before_shrinking(by_size))


def shrinkage_after(state: ClusterState, new: VolumeBackup) -> Shrinkage | None:
    """Return what the home of a volume records of its shrinking, once it has a new backup."""
    known = homes_of(state)[new.volume].shrinkage
    sizes = [size_of(backup) for backup in current_backups(state, new.volume)]
    sizes += offsite_sizes(saved_of(state, new.volume))
    last = max(sizes, key=lambda size: size.at, default=None)
    present = size_of(new)
    if last is None or last.at < new.generation or not _has_shrunk(last, present):
        return known
    if known is None or present.at - known.to.at > _USUAL_WITHIN_NS:
        return Shrinkage(to=present, largest_bytes=last.size_bytes)
    has_grown_again = last.at > known.to.at and _has_shrunk(last, known.to)
    repeated_bytes = min(known.largest_bytes, last.size_bytes) if has_grown_again else 0
    return Shrinkage(
        to=present,
        largest_bytes=max(known.largest_bytes, last.size_bytes),
        usual_bytes=max(known.usual_bytes, repeated_bytes),
    )


def shrink_warning(state: ClusterState, group: BackupGroup, name: str) -> VolumeWarning | None:
    """Return a warning for `keep_days`, and at least a day, after backups on nodes have shrunk."""
    lasting = (backup for backup in current_backups(state, name) if not backup.is_extra)
    backups = [backup for backup in lasting if not backup.is_damaged]
    if not backups:
        return None
    sizes = [size_of(backup) for backup in backups]
    first_day = sizes[-1].at // _DAY_NS - max(1, group.keep_days)
    large = _recent_loss(state, name, sizes, first_day * _DAY_NS)
    if large is None:
        return None
    advice = restore_advice(state, backups[sizes.index(large)])
    return VolumeWarning(_problem(large, sizes[-1]), f"if data was lost, {advice}")


def offsite_shrink_warning(
    state: ClusterState, name: str, saved: Saved, now: Timestamp
) -> VolumeWarning | None:
    """Return a warning for some days after a volume's off-site snapshots have shrunk.

    It ends earlier if the volume grows again, or gets its data replaced.
    """
    home = homes_of(state).get(name)
    if home is None or saved.at < home.generation:
        return None
    sizes = offsite_sizes(saved)
    large = _recent_loss(state, name, sizes, now - DEFAULT_KEEP_DAYS * _DAY_NS)
    if large is None:
        return None
    return VolumeWarning(
        _problem(large, sizes[-1]),
        f"if data was lost, restore the last snapshot up to {time_text(large.at)}:"
        f" `stack backup offsite snapshots {name}`",
    )


def restore_advice(state: ClusterState, backup: VolumeBackup) -> str:
    """Say how the files of a backup come back, without taking other volumes back unawares."""
    name = backup.volume
    command = f"stack backup restore {name} --id {backup.id[:ID_CHARACTERS]}"
    at = time_text(backup.taken_at)
    group = group_of(state, name)
    together = group.only(homes_of(state)).names if group is not None else ()
    others = ", ".join(other for other in together if other != name)
    if not others:
        return f"restore {at}: `{command}`"
    if backup.is_dump:
        return f"restore {at}, which takes {others} back too: `{command}`"
    return (
        f"get the files of {at}: `{command} --to-volume {name}-old` (without --to-volume, that"
        f" takes {others} back too)"
    )


def _recent_loss(
    state: ClusterState, name: str, sizes: Sequence[BackupSize], since: int
) -> BackupSize | None:
    """Return the largest size that a volume has lost since a time, unless that size is usual."""
    home = homes_of(state).get(name)
    if home is not None and home.has_default_backups and not home.databases:
        return None  # nobody has said that it is no cache
    known = home.shrinkage if home is not None else None
    usual_bytes = known.usual_bytes if known is not None else 0
    # An anonymous volume is often a cache, whose few files come and go from the start.
    is_often_empty = usual_bytes > 0 or name in anonymous_with(state, name)
    # After an outage, the loss is noticed long after the last large backup.
    noticed_at = known.to.at if known is not None and not usual_bytes else 0
    for large in before_shrinking(sizes):
        is_usual = is_often_empty and not _is_fraction(usual_bytes, large.size_bytes)
        if not is_usual and max(large.at, noticed_at) >= since:
            return large
    return None


def _problem(large: BackupSize, present: BackupSize) -> str:
    left = format_size(present.size_bytes) if present.size_bytes else "nothing"
    return f"has shrunk from {format_size(large.size_bytes)} to {left}"


def _has_shrunk(before: BackupSize, after: BackupSize) -> bool:
    if before.size_bytes and not after.size_bytes:
        return True
    return before.is_dump == after.is_dump and _is_fraction(after.size_bytes, before.size_bytes)


def _is_fraction(size_bytes: int, larger_bytes: int) -> bool:
    return larger_bytes >= max(SHRUNK_FROM_BYTES, SHRUNK_BY * size_bytes)
