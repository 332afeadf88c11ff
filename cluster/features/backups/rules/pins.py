"""Decides which backups are pinned, and for how long; `retention` keeps what is pinned.

A *pin* (`cluster.model.volumes.backup_pin`) keeps the backups that a user has asked for, and those
from before a deployment or a rollback with data.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.model.ids import RevisionId
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.model.volumes.backup_pin import BackupPin, Occasion
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.backup_pins import data_rollback_of, has_backups, keeps, pinned_backups, pins_in
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api import kept_reasons
from stack.engine_api.backup_policy import MOST_MANUAL_BACKUPS

REVISION_PIN_NS: Final = 30 * 24 * 3600 * SECOND_NS
"""How long the backups of a revision are kept. Few would give up the writes of a longer time."""

_MOST_OF_STACK: Final[Mapping[Occasion, int]] = {"deploy": 3, "retry": 2, "rollback": 2}
"""How many pins a stack has for each occasion. Retries count apart, to push out no other pin."""


def check_manual_pin(state: ClusterState, name: str) -> None:
    """Check that one more backup of a volume can be pinned at a user's request.

    Raises:
        FailedPrecondition: the volume has too many such backups.
    """
    named = (_named_part(pin) for pin in _manual_pins(state, name) if name not in pin.unnamed)
    if sum(has_backups(state, pin) for pin in named) >= MOST_MANUAL_BACKUPS:
        raise FailedPrecondition(
            f"volume {name} already has {MOST_MANUAL_BACKUPS} manual backups that are kept: remove"
            f" one with `stack backup rm {name} --id ID`"
        )


def pin_volumes(tx: Transaction, pin: BackupPin, names: Sequence[str], moment: Timestamp) -> None:
    """Store a pin with the backups of one run, in addition to those that it has already."""
    stored = find_pin(tx.state, pin.id) or pin
    moments = {**stored.moments, **dict.fromkeys(names, moment)}
    _write(tx, [*_without(tx.state, {pin.id}), replace(stored, moments=moments)])


def pin_unnamed(tx: Transaction, pin: BackupPin, names: Sequence[str], moment: Timestamp) -> None:
    """Add to a manual pin a group that has only joined its run.

    Such backups count apart, so that they never make the cluster refuse one that a user names.
    """
    stored = find_pin(tx.state, pin.id) or pin
    joined = (one for one in _manual_pins(tx.state, names[0]) if names[0] in one.unnamed)
    count = sum(bool(pinned_backups(tx.state, one, names[0])) for one in joined)
    if count < MOST_MANUAL_BACKUPS:
        moments = {**stored.moments, **dict.fromkeys(names, moment)}
        whole = replace(stored, moments=moments, unnamed=(*stored.unnamed, *names))
        _write(tx, [*_without(tx.state, {pin.id}), whole])


def complete_pin(tx: Transaction, pin_id: str, revision_id: RevisionId) -> None:
    """Record that a pin has all backups of a revision, and drop the pins that it supersedes."""
    pin = find_pin(tx.state, pin_id)
    if pin is None:
        return
    pin = replace(pin, revision_id=revision_id, until=after(tx.now, REVISION_PIN_NS))
    alike = [
        other
        for other in pins_in(tx.state)
        if other.revision_id and other.stack == pin.stack and other.occasion == pin.occasion
    ]
    # Two pins of one revision stem from a deployment that was not sent, or that changed no spec.
    # Those of rollbacks both stay: only the first has the data from before an interrupted restore.
    superseded = set()
    if pin.occasion != "rollback":
        superseded = {other.id for other in alike if other.revision_id == revision_id}
    newest_first = [other.id for other in reversed(alike) if other.id not in superseded]
    superseded.update(newest_first[_MOST_OF_STACK[pin.occasion] - 1 :])
    superseded -= set(_in_use(tx.state))
    _write(tx, [*_without(tx.state, {pin_id, *superseded}), pin])


def note_success(tx: Transaction, pin_id: str) -> None:
    """Record that what followed the backups of a pin has taken effect (`has_succeeded`)."""
    pins = pins_in(tx.state)
    _write(tx, (replace(pin, has_succeeded=True) if pin.id == pin_id else pin for pin in pins))


def drop_pins(tx: Transaction, pin_ids: Iterable[str]) -> None:
    """Drop pins, so that the next backup run may replace their backups."""
    _write(tx, _without(tx.state, set(pin_ids)))


def expired_pins(state: ClusterState, now: Timestamp) -> set[str]:
    """Return the IDs of the pins whose time is over, unless an unfinished rollback needs them."""
    expired = {pin.id for pin in pins_in(state) if pin.until <= now}
    return expired - set(_in_use(state)) if expired else expired


def find_pin(state: ClusterState, pin_id: str) -> BackupPin | None:
    """Return the pin with an ID."""
    return next((pin for pin in pins_in(state) if pin.id == pin_id), None)


def pins_of_backup(state: ClusterState, backup: VolumeBackup) -> list[BackupPin]:
    """Return the pins that keep a backup."""
    return [pin for pin in pins_in(state) if keeps(pin, backup)]


def kept_as(pins: Iterable[BackupPin]) -> list[str]:
    """Return for a listing why and until when these pins keep a backup."""
    longest = {}
    for pin in sorted(pins, key=lambda pin: pin.until):
        reason = kept_reasons.MANUAL if pin.occasion == "manual" else kept_reasons.FALLBACK
        longest[reason] = pin.until
    return [kept_reasons.until(reason, time_text(until)) for reason, until in longest.items()]


def _manual_pins(state: ClusterState, name: str) -> Iterator[BackupPin]:
    return (pin for pin in pins_in(state) if pin.occasion == "manual" and name in pin.moments)


def _named_part(pin: BackupPin) -> BackupPin:
    named = {name: at for name, at in pin.moments.items() if name not in pin.unnamed}
    return replace(pin, moments=named)


def _in_use(state: ClusterState) -> Iterator[str]:
    """Yield the IDs of the pins that unfinished rollbacks need."""
    for stack in state.stacks:
        if rollback := data_rollback_of(state, stack.name):
            yield rollback.pin_id
            yield rollback.undo_pin_id


def _without(state: ClusterState, pin_ids: set[str]) -> list[BackupPin]:
    return [pin for pin in pins_in(state) if pin.id not in pin_ids]


def _write(tx: Transaction, pins: Iterable[BackupPin]) -> None:
    assert tx.state.cluster is not None
    tx.update(replace(tx.state.cluster, backup_pins=tuple(pins)))
