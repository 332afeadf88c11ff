"""Keeps the release that all nodes have reached, and refuses nodes that are older.

A behaviour that needs the nodes' help asks `has_reached`, and nothing else. What the leader does
alone needs no check, and begins with a new leader.

The value rises once every node reports a newer release; a node that is down holds it back too. It
never falls by itself: a worker that returns with an older release is refused. Only going back
lowers it, which begins with an older release on a manager. That manager may lead at any time, so
refusing its session would protect nothing.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from cluster.model.cluster import Cluster
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.store.change import NOTHING, Change, ChangePlan
from cluster.store.state import ClusterState
from stack.engine_api.releases import (
    OLDEST_RELEASE,
    is_older,
    is_too_old,
    rank,
    release_of,
    too_old,
)

_KEY: Final = "release"


def has_reached(state: ClusterState, release: str) -> bool:
    """Return whether every node that takes part in the cluster runs this release or a newer one."""
    return not is_older(reached_release(state), release)


def has_older_manager(state: ClusterState, release: str) -> bool:
    """Return whether a manager runs an older release than this one, and so may come to lead."""
    managers = (node for node in state.nodes.each("manager", "") if node.description)
    return any(is_older(release_of(node.stackd_version), release) for node in managers)


def reached_release(state: ClusterState) -> str:
    """Return the release that all nodes have reached, at least the oldest one that is admitted."""
    stored = state.cluster.reached_release if state.cluster is not None else ""
    return max(stored, OLDEST_RELEASE, key=rank)


def refusal_of(state: ClusterState, who: str, version: str, way: str) -> str:
    """Return why a node of this version cannot take part in the cluster, "" if it can."""
    if is_too_old(version) or is_older(release_of(version), reached_release(state)):
        return too_old(who, version, way, reached_release(state))
    return ""


def member_refusal(state: ClusterState, node: Node, version: str) -> str:
    """Return why a member that runs this version gets no session, "" if it gets one."""
    if node.manager_status is not None and not is_too_old(version):
        return ""
    return refusal_of(state, node.shown_name, version, "run 'stack cluster upgrade'")


def with_reached_release(state: ClusterState) -> Cluster | None:
    """Return the cluster with the value that its nodes now call for, None if it has that."""
    cluster = state.cluster
    if cluster is None:
        return None
    reached = reached_release(state)
    of_all = min(state.nodes.index("release"), key=rank, default=reached)
    lowest = OLDEST_RELEASE if has_older_manager(state, reached) else reached
    settled = max(of_all, lowest, key=rank)
    return None if settled == reached else replace(cluster, reached_release=settled)


class ReachedRelease:
    """Stores the release that all nodes have reached; one key."""

    name = "reached release"
    writes = frozenset({"Cluster.reached_release"})

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:  # noqa: ARG002
        """Return the key if a node has changed."""
        return (_KEY,) if isinstance(change.item, Node) else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:  # noqa: ARG002
        """Return the only key."""
        return (_KEY,)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:  # noqa: ARG002
        """Return the change of the cluster object, if there is one."""
        cluster = with_reached_release(state)
        return NOTHING if cluster is None else ChangePlan(update=(cluster,))
