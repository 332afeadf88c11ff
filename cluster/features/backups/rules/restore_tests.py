"""Says when the copies of a volume are to be proven, stores the result, and judges it.

`cluster.features.backups.leader.restore_tests` carries out the proofs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from cluster.features.backups.rules.groups import DesiredBackup, desired_backups, is_current
from cluster.locality.homes import homes_of, set_home
from cluster.model.cron import next_time, schedule_problem, time_text
from cluster.model.diagnosis import Finding, Severity
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import RestoreTest, VolumeBackup
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy

LEAST_PAUSE_NS: Final = 3000 * SECOND_NS
"""Between two proofs that nobody has asked for: each reads all data."""

LATE_NS: Final = 6 * 3600 * SECOND_NS
_MOST_CHARACTERS: Final = 600


def next_restore_test(
    state: ClusterState, name: str, wish: DesiredBackup, now: Timestamp
) -> Timestamp:
    """Return when the copies of a volume are or were to be proven; 0 if it has had none."""
    home, times = homes_of(state).get(name), wish.policy.verify_at
    if home is None or not home.generation or not wish.policy.backups:
        return Timestamp(0)
    since = home.generation if home.restore_test is None else home.restore_test.at + LEAST_PAUSE_NS
    if since > now + LATE_NS:  # the clock was wrong then
        return now
    return next_time(
        BackupPolicy().verify_at if schedule_problem(times) else times, Timestamp(since)
    )


def note_restore_test(tx: Transaction, backups: Iterable[VolumeBackup], proof: RestoreTest) -> None:
    """Store a result, unless the volumes have got other data meanwhile."""
    error = " ".join(proof.error.split())[:_MOST_CHARACTERS]
    for copy in backups:
        home = homes_of(tx.state).get(copy.volume)
        if home is not None and is_current(copy, home):
            before = home.restore_test or RestoreTest()
            result = replace(before, error=error) if error else replace(proof, worked_at=tx.now)
            set_home(tx, copy.volume, replace(home, restore_test=replace(result, at=tx.now)))


def restore_test_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the volumes whose last proof has failed, or whose next one is overdue."""
    for name, wish in desired_backups(state).items():
        home, due = homes_of(state).get(name), next_restore_test(state, name, wish, now)
        severity: Severity = "error"
        if home is not None and home.restore_test is not None and home.restore_test.error:
            text = (
                f"its proof of {time_text(home.restore_test.at)} failed: {home.restore_test.error}"
            )
            remedy = f"fix the cause, then: stack volume prove {name}"
        elif home is not None and 0 < due < now - LATE_NS:
            severity, text = "warning", f"its proof of {time_text(due)} has not taken place"
            remedy = f"see why: stack volume prove {name}"
        else:
            continue
        yield Finding(
            severity=severity,
            check="volumes",
            node_id=home.node_id,
            node=home.node_name,
            text=f"volume {name}: {text}",
            remedy=remedy,
        )
