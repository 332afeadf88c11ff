"""Decides in which format the cluster writes its log, snapshots and backups.

A cluster writes at least `BASE_FORMAT`. It moves to a newer format when it first stores something
that the older one lacks, so that it can go back to the last release until then. It never moves
back. `added_members` lists what each newer format has added, and `codec` writes the number.
"""

from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Unavailable
from cluster.model.cluster import Cluster
from cluster.model.nodes.node import Node
from cluster.store.state import ClusterState, Writer

NEWEST_FORMAT: Final = 4
"""This release reads all formats from 1 up to this one."""

BASE_FORMAT: Final = 4
"""`OLDEST_RELEASE` reads this format, so `migrations` moves every cluster to it."""

FORMAT_FEATURES: Final = tuple(f"format {number}" for number in range(2, NEWEST_FORMAT + 1))
"""A node reports its formats as features, since an older leader would drop a new struct member."""

FIRST_RELEASES: Final = {1: "0.1.0", 2: "0.3.0", 3: "0.4.0", 4: "0.5.0"}
"""The first release that reads each format."""


def format_of(state: ClusterState) -> int:
    """Return the format that the cluster writes."""
    cluster = state.cluster
    return cluster.stored_format if cluster is not None else 1


def with_format(cluster: Cluster, number: int, what: str = "") -> Cluster:
    """Return the cluster with another format; `what` names a feature that needs it."""
    return replace(cluster, stored_format=number, format_reason=what or f"data in format {number}")


def can_use_format(state: ClusterState, number: int) -> bool:
    """Return whether `use_format` would succeed."""
    return format_of(state) >= number or all(
        newest_format_of(node) >= number and node.is_reporting for node in _managers(state)
    )


def use_format(tx: Writer, number: int, what: str) -> None:
    """Make the cluster write this format or a newer one, from this transaction on.

    `what` names the feature that needs it, such as "schedules".

    Raises:
        FailedPrecondition: a manager cannot read the format.
        Unavailable: a manager does not report; it may have got an older release meanwhile.
    """
    cluster = tx.state.cluster
    if cluster is None or cluster.stored_format >= number:
        return
    managers = _managers(tx.state)
    if old := [node for node in managers if node.description and newest_format_of(node) < number]:
        raise FailedPrecondition(
            f"the cluster cannot store {what} while a manager has an older release: upgrade"
            f" {_names(old)} first, with `stack cluster upgrade`"
        )
    if silent := [node for node in managers if not (node.description and node.is_reporting)]:
        raise Unavailable(
            f"the cluster stores {what} for the first time, which needs all managers: wait until"
            f" {_names(silent)} is ready, or demote it"
        )
    tx.update(replace(cluster, stored_format=number, format_reason=what))


def newest_format_of(node: Node) -> int:
    """Return the newest format that a node reads, as far as this release knows formats."""
    return 1 + sum(map(node.supports, FORMAT_FEATURES))


def refuse_older_reader(state: ClusterState, name: str, newest: int) -> None:
    """Refuse a new manager that reads formats up to `newest`, if the cluster writes a newer one.

    Raises:
        FailedPrecondition: the cluster writes a newer format.
    """
    cluster = state.cluster
    if cluster is not None and newest < cluster.stored_format:
        raise FailedPrecondition(
            f"{name} has a release that cannot read the state of this cluster, which has stored"
            f" {cluster.format_reason}: upgrade stackd there before it becomes a manager"
        )


def _managers(state: ClusterState) -> list[Node]:
    """Return the managers, with those that are being promoted or demoted."""
    nodes = state.nodes.find("role", "manager")
    return [node for node in nodes if "manager" in (node.role, node.spec.role)]


def _names(nodes: list[Node]) -> str:
    return ", ".join(sorted(node.shown_name for node in nodes))
