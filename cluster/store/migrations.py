"""Converts what earlier releases have stored in the state, so that other code knows one shape.

The leader runs `migrate` as the first transaction of its term, and a restore runs it on the state
of the backup. The decoder must not convert, because all managers have to see the same state.

A step changes nothing the second time. It writes only what a manager of `OLDEST_RELEASE` reads
rightly, as such a manager may lead again during an upgrade.
"""

from typing import Final

from msgspec.structs import replace

from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Saved
from cluster.model.volumes.volume import BackupSize
from cluster.store.formats import BASE_FORMAT, with_format
from cluster.store.reached_release import with_reached_release
from cluster.store.transaction import Transaction


def migrate(tx: Transaction) -> None:
    """Bring the state to today's shape."""
    for step in _STEPS:
        step(tx)


def _raise_format(tx: Transaction) -> None:
    """Leave formats 1 to 3, which decode into the same objects as format 4."""
    cluster = tx.state.cluster
    if cluster is not None and cluster.stored_format < BASE_FORMAT:
        tx.update(with_format(cluster, BASE_FORMAT))


def _correct_reached_release(tx: Transaction) -> None:
    """Lower the value if the cluster has gone back, which a leader of 0.7.0 does not record.

    Only the stored versions of the managers show that, and each is replaced when it registers.
    """
    if cluster := with_reached_release(tx.state):
        tx.update(cluster)


def _list_larger_snapshots(tx: Transaction) -> None:
    """Move `Saved.shrunk_at` and `larger_bytes`, of releases up to 0.6.0, to `before_shrinking`."""
    cluster = tx.state.cluster
    if cluster is None or cluster.offsite is None:
        return
    saved = {name: _with_larger_snapshot(last) for name, last in cluster.offsite.saved.items()}
    if saved != cluster.offsite.saved:
        tx.update(replace(cluster, offsite=replace(cluster.offsite, saved=saved)))


def _with_larger_snapshot(saved: Saved) -> Saved:
    if not saved.shrunk_at:
        return saved
    # Its time was not stored. Retention keeps the last snapshot up to the time that is listed.
    at = Timestamp(saved.shrunk_at - SECOND_NS)
    larger = BackupSize(at=at, size_bytes=saved.larger_bytes, is_dump=bool(saved.is_dump))
    listed = (*saved.before_shrinking, larger)
    return replace(saved, before_shrinking=listed, shrunk_at=Timestamp(0), larger_bytes=0)


def _date_restore_tests(tx: Transaction) -> None:
    """Let a restore test that has passed without a `taken_at` stand for the backups of its time."""
    cluster = tx.state.cluster
    if cluster is None:
        return
    dated = {}
    for name, home in cluster.volume_homes.items():
        test = home.restore_test
        if test is not None and test.worked_at and not test.taken_at:
            dated[name] = replace(home, restore_test=replace(test, taken_at=test.worked_at))
    if dated:
        tx.update(replace(cluster, volume_homes={**cluster.volume_homes, **dated}))


def _withhold_offsite_credentials(tx: Transaction) -> None:
    """Empty `Offsite.older_nodes`, so that a leader of 0.7.0 gives no worker the credentials."""
    cluster = tx.state.cluster
    if cluster is not None and cluster.offsite is not None and cluster.offsite.older_nodes != ():
        tx.update(replace(cluster, offsite=replace(cluster.offsite, older_nodes=())))


_STEPS: Final = (
    _raise_format,
    _list_larger_snapshots,
    _date_restore_tests,
    _withhold_offsite_credentials,
    _correct_reached_release,
)
