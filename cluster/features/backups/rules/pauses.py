"""Says when backups pause containers for long, and when a failed one may pause them again; pure.

`leader.freezes` stores a long pause in the volume's *home*, the record of the node with its data,
so that the next leader knows it too. A pause *times out* when it reaches `max_pause`.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from cluster.features.backups.rules.default_policy import PAUSES_IN_INTERVAL
from cluster.features.backups.rules.groups import BackupGroup, backups_of, groups_of
from cluster.features.backups.rules.offsite import saved_of
from cluster.locality.homes import homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.model.volumes.mount_policy import DEFAULT_POLICY
from cluster.model.volumes.volume import BackupPause
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.wording import name_some

LONG_PAUSE_S: Final = 2.0
"""Visitors notice a site that stands still for so long."""

WARNING_SHARE: Final = 1 / 3
"""A pause of this share of `max_pause` gets a warning: a busy disk easily doubles the next one."""

RETRY_DELAYS_S: Final = (5 * 60, 3600)
"""The waits after the first timeouts in a row. Later ones are `every`, but no shorter."""

MAX_RETRY_DELAY_S: Final = 18 * 3600
"""The retries of a daily backup meet different times of day."""

_RETRY_PAUSES: Final = 10
"""After a backup has failed for another reason, containers run for so many times its pause."""

_MAX_NAMED_VOLUMES: Final = 5
_MINUTE_NS: Final = 60 * SECOND_NS

_SMALL_BYTES: Final = 200_000_000
"""A node reads so much within a fraction of a second, on any file system."""

ABOUT_PAUSES: Final = 'see "Long pauses" in docs/reference/backups.md'
SHORTER_PAUSES: Final = f"for a large database use a dump, or XFS in place of ext4: {ABOUT_PAUSES}"
LESS_LOAD: Final = (
    f"the data is small, so the node was busy or there are many files: {ABOUT_PAUSES}"
)
WAYS_OUT: Final = (
    f"write `backups: 1` and a longer max_pause in its x-stack, or use a dump: {ABOUT_PAUSES}"
)


def paused_volumes(group: BackupGroup) -> list[str]:
    """Return the volumes of a group whose backup needs a pause."""
    return [name for name in group.names if name not in group.dumps]


def limit_s(group: BackupGroup) -> int:
    """Return the `max_pause` of a group that has `paused_volumes`."""
    return max(group.members[name].policy.max_pause_s for name in paused_volumes(group))


def timed_out(
    before: BackupPause | None, node_id: NodeId, length_s: float, now: Timestamp
) -> BackupPause:
    """Return the record of a pause that has reached its limit."""
    earlier = before.timeouts if before else 0
    return BackupPause(node_id=node_id, at=now, length_s=length_s, timeouts=earlier + 1)


def note_pause(tx: Transaction, group: BackupGroup, pause: BackupPause) -> None:
    """Store the last pause of a group if it was long, so that most backups write nothing."""
    is_long = pause.length_s >= min(LONG_PAUSE_S, WARNING_SHARE * limit_s(group))
    if group.is_default:  # its interval follows from it
        is_long = PAUSES_IN_INTERVAL * pause.length_s > DEFAULT_POLICY.every_s
    kept = replace(pause, volumes=tuple(paused_volumes(group))) if is_long else None
    for name in group.names:
        home = homes_of(tx.state).get(name)
        if home and home.backup_pause != kept:
            set_home(tx, name, replace(home, backup_pause=kept))


def last_pause(state: ClusterState, group: BackupGroup) -> BackupPause | None:
    """Return the last pause of a group, if it was long and the next one may be like it."""
    names = paused_volumes(group)
    for home in filter(None, map(homes_of(state).get, names)):
        pause = home.backup_pause
        if pause is None or pause.node_id != home.node_id:
            continue
        is_raised = pause.timeouts and limit_s(group) > pause.length_s
        if not is_raised and set(pause.volumes).issubset(names):
            return pause
    return None


def retry_at(pause: BackupPause, every_ns: int) -> Timestamp:
    """Return when the schedule may repeat a backup that has failed in or after this pause."""
    if pause.timeouts > len(RETRY_DELAYS_S):
        delay_ns = max(RETRY_DELAYS_S[-1] * SECOND_NS, every_ns)
        return after(pause.at, min(delay_ns, MAX_RETRY_DELAY_S * SECOND_NS))
    if pause.timeouts:
        return after(pause.at, RETRY_DELAYS_S[pause.timeouts - 1] * SECOND_NS)
    return after(pause.at, min(round(_RETRY_PAUSES * pause.length_s * SECOND_NS), every_ns))


def delays_retry(pause: BackupPause | None, every_ns: int, now: Timestamp) -> bool:
    """Whether it is before `retry_at`; a clock that was set back ends the wait."""
    return pause is not None and pause.at <= now < retry_at(pause, every_ns)


def long_pauses(state: ClusterState, groups: Iterable[BackupGroup]) -> Iterator[Finding]:
    """Describe the `last_pause` of some groups; a pause that several have shared comes once."""
    sharing: dict[tuple[NodeId, Timestamp], list[BackupGroup]] = {}
    for group in groups:
        if pause := last_pause(state, group):
            sharing.setdefault((pause.node_id, pause.at), []).append(group)
    for together in sharing.values():
        if found := long_pause(state, *together):
            yield found


def long_pause(state: ClusterState, *together: BackupGroup) -> Finding | None:
    """Describe the `last_pause` that some groups have shared, by the lowest of their limits."""
    group = min(together, key=limit_s) if len(together) > 1 else together[0]
    pause = last_pause(state, group)
    if pause is None:
        return None
    name = pause.volumes[0]
    text = f"the last backup of volume {name} paused its containers"
    if len(together) > 1:
        names = [volume for member in together for volume in paused_volumes(member)]
        listed = name_some(names, _MAX_NAMED_VOLUMES)
        text = f"the last backup of volumes {listed} paused their containers"
    text += f" for {pause.length_s:.1f} s"
    severity: Severity
    if pause.timeouts:
        severity = "error"
        next_time = time_text(retry_at(pause, group.every_ns))
        text += f" and failed at max_pause, so scheduled backups wait until {next_time}"
        command = "run" if group.backups else "offsite run"
        remedy = f"{WAYS_OUT}; `stack backup {command} {name}` tries at once"
    elif pause.length_s >= WARNING_SHARE * limit_s(group) and not group.is_default:
        severity = "warning"
        text += f", and backups fail at its max_pause of {limit_s(group)} s"
        remedy = WAYS_OUT
    elif pause.length_s >= LONG_PAUSE_S:
        severity = "note"
        if group.is_default:
            text += f", so backups are made only every {group.every_ns // _MINUTE_NS} minutes"
        remedy = LESS_LOAD if _are_small(state, together) else SHORTER_PAUSES
    else:
        return None
    found = finding(severity, "volumes.pause", homes_of(state).get(name), text, remedy)
    return found.about(volumes=pause.volumes)


def pause_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the groups whose last backup has paused their containers for long."""
    return long_pauses(state, groups_of(state))


def _are_small(state: ClusterState, groups: Iterable[BackupGroup]) -> bool:
    """Whether the backups of the paused volumes show that those have little data."""
    total_bytes = 0
    for name in (name for group in groups for name in paused_volumes(group)):
        sizes = [backup.size_bytes for backup in backups_of(state, name)]
        total_bytes += max([saved_of(state, name).size_bytes, *sizes])
    return 0 < total_bytes < _SMALL_BYTES
