"""Tells the doctor of unfinished or partial restores, and of what off-site backups lack; pure."""

from collections.abc import Iterator
from typing import Final

from cluster.features.backups.rules import failover
from cluster.features.backups.rules.groups import group_of, volumes_in
from cluster.features.backups.rules.health import groups_to_save
from cluster.features.backups.rules.offsite import offsite_of, the_offsite
from cluster.features.backups.rules.offsite_gaps import OFFSITE_ADVICE, forgotten_warnings
from cluster.features.backups.rules.restore_tests import LATE_NS, next_offsite_test
from cluster.features.backups.rules.stack_runs import peers_of
from cluster.features.backups.rules.thinning import DAY_NS
from cluster.locality.exchanges import exchanges_in, node_of_exchange
from cluster.locality.homes import homes_of
from cluster.locality.renewal import is_renewable
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.services.cron import time_text
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import Saved
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.state import ClusterState

_RESTORE_ACTIONS: Final = (failover.ACTION, "volume recover")
"""Entries of the audit log that a leader up to 0.7.0 has stored have the second name."""


def restore_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield all findings of this module."""
    yield from _unfinished(state)
    yield from _partial_failovers(state, now)
    if offsite_of(state) is not None:
        for stack, text in forgotten_warnings(state).items():
            found = finding("warning", "volumes.not-offsite", None, text, OFFSITE_ADVICE)
            yield found.about(stack=stack)
        yield from _offsite_tests(state, now)


def _unfinished(state: ClusterState) -> Iterator[Finding]:
    for exchange in exchanges_in(state):
        node = node_of_exchange(state, exchange)
        if exchange.is_decided and node is not None:
            text = f"the restore of volume {exchange.volume} is unfinished, and its services wait"
            remedy = "it is retried: stop other containers that use it, or see the leader's log"
            found = finding("warning", "volumes.unfinished", node, text, remedy)
            yield found.about(volumes=[exchange.volume], cause="in use")


def _partial_failovers(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield for a day the volumes that have failed over without the rest of their stack."""
    homes = homes_of(state)
    recent = (entry for entry in state.audit if now - entry.meta.created_at < DAY_NS)
    failovers = (entry for entry in recent if entry.action in _RESTORE_ACTIONS)
    for name in sorted({change.name for entry in failovers for change in entry.changes}):
        group = group_of(state, name)
        origin = homes[name].origin if name in homes else None
        if group is None or origin is None or not group.members[name].policy.failover_after_s:
            continue
        others = [
            other
            for other in volumes_in(peers_of(state, group))
            if not _have_common_moment(origin, homes[other].origin)
            and not is_renewable(state, other)
        ]
        if others and name == group.names[0]:
            text = (
                f"volume {name} has gone back to {time_text(origin.taken_at)}, but the data of"
                f" {', '.join(others)} is of another moment"
            )
            remedy = "check that they still match, as rows may name files that are missing"
            found = finding("warning", "volumes.partial-failover", homes[name], text, remedy)
            yield found.about(volumes=[name, *others])


def _have_common_moment(origin: VolumeBackup, other: VolumeBackup | None) -> bool:
    return other is not None and (other.shows(origin.taken_at) or origin.shows(other.taken_at))


def _offsite_tests(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    for group in groups_to_save(state, ()):
        name = group.names[0]
        last = the_offsite(state).saved.get(name, Saved()).restore_test
        command = f"stack backup verify --offsite {name}"
        subject = f"volume {name}: the restore test of its off-site backup"
        if last is not None and last.error:
            text = f"{subject} failed at {time_text(last.at)}: {last.error}"
            remedy = f"fix the cause, then: {command}"
            yield finding("error", "volumes.offsite-test", None, text, remedy).about(volumes=[name])
        elif 0 < next_offsite_test(state, group, now) < now - LATE_NS:
            text = f"{subject} has not taken place"
            found = finding("warning", "volumes.offsite-test", None, text, f"see why: {command}")
            yield found.about(volumes=[name])
