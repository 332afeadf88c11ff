"""Converts what earlier releases have stored in the state, so that other code knows one shape.

The leader runs `migrate` as the first transaction of its term, and a restore runs it on the state
of the backup. The decoder must not convert, because all managers have to see the same state.

A step changes nothing the second time. It writes only what a manager of `OLDEST_RELEASE` reads
rightly, as such a manager may lead again during an upgrade.
"""

from typing import Final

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


_STEPS: Final = (_raise_format, _correct_reached_release)
