"""Decides in which format the cluster writes its log, snapshots and backups.

A cluster writes at least `BASE_FORMAT`. It moves to a newer format when it first stores something
that the older one lacks, so that it can go back to the last release until then. It never moves
back. `added_members` lists what each newer format has added, and `codec` writes the number.
"""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.model.cluster import Cluster
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState, Writer

NEWEST_FORMAT: Final = 4
"""This release reads all formats from 1 up to this one."""

BASE_FORMAT: Final = 4
"""`OLDEST_RELEASE` reads this format, so `migrations` moves every cluster to it."""

FIRST_RELEASES: Final[Mapping[int, str]] = {}
"""The first release that reads each format after `BASE_FORMAT`."""


def format_of(state: ClusterState) -> int:
    """Return the format that the cluster writes."""
    cluster = state.cluster
    return cluster.stored_format if cluster is not None else 1


def with_format(cluster: Cluster, number: int, what: str = "") -> Cluster:
    """Return the cluster with another format; `what` names a feature that needs it."""
    return replace(cluster, stored_format=number, format_reason=what or f"data in format {number}")


def use_format(tx: Writer, number: int, what: str) -> None:
    """Make the cluster write this format or a newer one, from this transaction on.

    `what` names the feature that needs it, such as "schedules".

    Raises:
        FailedPrecondition: a node has a release that cannot read the format.
    """
    cluster = tx.state.cluster
    if cluster is None or cluster.stored_format >= number:
        return
    if not has_reached(tx.state, FIRST_RELEASES[number]):
        raise FailedPrecondition(
            f"the cluster cannot store {what} until all nodes have {FIRST_RELEASES[number]}:"
            " run `stack cluster upgrade`"
        )
    tx.update(with_format(cluster, number, what))
