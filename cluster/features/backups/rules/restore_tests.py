"""Decides when a restore test is due and how long it may take, and stores its result.

`leader.restore_tests` carries out the tests, and `findings` reports failed and late ones.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from cluster.features.backups.rules import groups, offsite
from cluster.features.backups.rules.anonymous import anonymous_with, unadopted_volumes
from cluster.features.backups.rules.health import groups_to_save, with_data
from cluster.features.backups.rules.obstacles import adoption_advice
from cluster.locality.homes import homes_of, set_home
from cluster.locality.places import suits
from cluster.locality.storage import Storage, storage_map
from cluster.model.nodes.node import Node
from cluster.model.services.cron import next_time, schedule_problem
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Saved
from cluster.model.volumes.volume import RestoreTest, VolumeBackup
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy

LEAST_PAUSE_NS: Final = 3000 * SECOND_NS
"""Between two restore tests that nobody has asked for: each reads all data."""

OFFSITE_PAUSE_NS: Final = 156 * 3600 * SECOND_NS
"""Downloads may cost money. With a nightly schedule, these six and a half days make a week."""

RETRY_S: Final = 300.0  # after a test that has stored no result
LATE_NS: Final = 6 * 3600 * SECOND_NS  # the doctor reports a test that is overdue for so long
_MOST_CHARACTERS: Final = 600  # of a stored error

# A test may take an hour, and longer for more data. One that hangs must still end within a night.
_SHORTEST_LIMIT_S: Final = 3600
_LONGEST_LIMIT_S: Final = 6 * 3600
_SLOWEST_BYTES_PER_S: Final = 100_000


def due_restore_tests(
    state: ClusterState, ended_s: Mapping[str, float], now: Timestamp, now_s: float
) -> list[str]:
    """Return a volume of each group that is to be tested.

    `ended_s` has the monotonic time at which the last test of each ended; infinity until it has.
    """
    due = []
    for group in groups.groups_of(state):
        name = next((name for name in group.names if _is_due(state, group, name, now)), None)
        if name is None or not _can_be_tested(state, group):
            continue
        if name not in ended_s or now_s - ended_s[name] >= RETRY_S:
            due.append(name)
    return due


def time_limit_s(tested: groups.BackupSet) -> float:
    """Return how long a node may take to pull, clone, start and restore."""
    size_bytes = sum(backup.size_bytes for backup in tested.backups)
    return min(_SHORTEST_LIMIT_S + size_bytes / _SLOWEST_BYTES_PER_S, _LONGEST_LIMIT_S)


def _is_due(state: ClusterState, group: groups.BackupGroup, name: str, now: Timestamp) -> bool:
    return 0 < next_restore_test(state, name, group.members[name], now) <= now


def _can_be_tested(state: ClusterState, group: groups.BackupGroup) -> bool:
    """Whether a ready node has reported a backup; a test without one would only fail and pause."""
    sets = groups.backup_sets(state, with_data(state, group).names)
    return any(backups.node.status.state == "ready" for backups in sets)


def next_restore_test(
    state: ClusterState, name: str, desired: groups.DesiredBackup, now: Timestamp
) -> Timestamp:
    """Return when the backups of a volume are or were to be verified; 0 if it has no backups."""
    home = homes_of(state).get(name)
    if home is None or not home.generation or not desired.policy.backups:
        return Timestamp(0)
    if groups.lacks_room(state, name):  # the newest backups of its group are without it
        return Timestamp(0)
    since: int = home.generation  # the time of the first backup of this data
    if home.restore_test is not None:
        since = home.restore_test.at + LEAST_PAUSE_NS
    if since > now + LATE_NS:  # the clock was wrong then
        return now
    return _scheduled_after(desired, since)


def due_offsite_tests(state: ClusterState, now: Timestamp) -> list[str]:
    """Return a volume of each group whose off-site snapshots are to be tested."""
    saved = groups_to_save(state, ())
    return [group.names[0] for group in saved if 0 < next_offsite_test(state, group, now) <= now]


def next_offsite_test(state: ClusterState, group: groups.BackupGroup, now: Timestamp) -> Timestamp:
    """Return when the snapshots of a group are or were to be verified; 0 if it has none."""
    setting = offsite.offsite_of(state)
    name = group.names[0]
    home = homes_of(state).get(name)
    if setting is None or setting.is_paused or home is None or not home.generation:
        return Timestamp(0)
    if not all(setting.saved.get(volume, Saved()).at for volume in group.names):
        return Timestamp(0)
    last = setting.saved[name].restore_test
    if last is None:
        return _scheduled_after(group.members[name], max(setting.line, home.generation))
    if last.at > now + LATE_NS:  # the clock was wrong then
        return now
    pause_ns = LEAST_PAUSE_NS if last.error else OFFSITE_PAUSE_NS
    return _scheduled_after(group.members[name], last.at + pause_ns)


def nodes_for_offsite_test(state: ClusterState, group: groups.BackupGroup) -> list[Node]:
    """Return the nodes that may get the data and the secrets of a group, its own node last."""
    services = storage_map(state).group_of(Storage("volume", group.names[0])).services
    able = (node for node in state.nodes if node.accepts_tasks)
    fitting = (
        node for node in able if all(suits(one.spec.task_template, node) for one in services)
    )
    return sorted(fitting, key=lambda node: (node.has_volume(group.names[0]), node.id))


def _scheduled_after(desired: groups.DesiredBackup, since: int) -> Timestamp:
    schedule = desired.policy.verify_at
    if schedule_problem(schedule):
        schedule = BackupPolicy().verify_at
    return next_time(schedule, Timestamp(since))


def unreached_data(state: ClusterState, group: groups.BackupGroup) -> str:
    """Return why the backups of a group lack data below its mounts, "" if they do not."""
    covered = {*group.names, *groups.below_dumps(state, group.dumps)}
    for name, volume in anonymous_with(state, group.names[0]).items():
        if name not in covered and volume.above in group.members:
            lacks = f"the backup lacks what {volume.service.spec.name} keeps in {volume.target}"
            if name in unadopted_volumes(state.nodes):
                return f"{lacks}: {adoption_advice(volume.service)}"
            return f"{lacks}: wait for the next backup run"
    return ""


def note_restore_test(tx: Transaction, backups: Iterable[VolumeBackup], test: RestoreTest) -> None:
    """Store a result, unless the volumes have got other data meanwhile."""
    for backup in backups:
        home = homes_of(tx.state).get(backup.volume)
        if home is not None and groups.is_current(backup, home):
            result = _with_result(home.restore_test, test, tx.now)
            set_home(tx, backup.volume, replace(home, restore_test=result))


def note_offsite_test(
    tx: Transaction, url: str, group: groups.BackupGroup, test: RestoreTest
) -> None:
    """Store the result for the snapshots of a group, if the destination is still `url`."""
    for name in group.names:
        before = offsite.the_offsite(tx.state).saved.get(name, Saved()).restore_test
        offsite.note(tx, url, name, restore_test=_with_result(before, test, tx.now))


def _with_result(before: RestoreTest | None, test: RestoreTest, now: Timestamp) -> RestoreTest:
    if error := " ".join(test.error.split())[:_MOST_CHARACTERS]:
        return replace(before or RestoreTest(), at=now, error=error)
    return replace(test, at=now, worked_at=now)
