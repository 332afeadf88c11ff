"""Finds the nodes that hold an upgrade back, or run another build than the others; pure.

`cluster.store.reached_release` has the release that all nodes have reached.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from cluster.model.messages.diagnosis import Finding, finding
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState
from stack.engine_api.releases import is_too_old, rank, release_of

UPGRADE_OR_REMOVE: Final = "run 'stack cluster upgrade', or remove the node if it will not return"

_UPGRADE: Final = "finish the upgrade: stack cluster upgrade"


def release_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a warning for each node that lacks the newest release, or its usual build."""
    newest = max(state.nodes.index("release"), key=rank, default="")
    ready = [one for one in state.nodes.each("release", newest) if one.status.state == "ready"]
    builds = Counter(node.stackd_version for node in ready)
    usual = max(builds, key=builds.__getitem__, default="")
    for node in ready:
        if node.stackd_version != usual:
            text = f"runs stackd {node.stackd_version}, others {usual}"
            yield finding("warning", "versions.build", node, text, _UPGRADE)
    # A node that is refused is down, and that finding names its release.
    if has_reached(state, newest):
        return
    for node in state.nodes:
        version = node.stackd_version
        is_admitted = not node.status.has_left and not is_too_old(version)
        if is_admitted and release_of(version) != newest:
            text = f"runs stackd {version}, and keeps the cluster from reaching {newest}"
            remedy = UPGRADE_OR_REMOVE if node.status.state == "down" else _UPGRADE
            yield finding("warning", "versions.behind", node, text, remedy)
