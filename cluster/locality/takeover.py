"""Words the commands by which a manager takes over from those that are lost.

In a takeover, a person makes a surviving manager the only one, and then restores the volumes of the
lost managers from the backups on other nodes. It needs no new server. The error about a missing
leader, the doctor and the forecast of a node's loss print these commands; nothing runs them.
"""

from collections.abc import Sequence
from shlex import join, quote
from typing import Final

from cluster.locality.homes import homes_of
from cluster.locality.renewal import is_renewable
from cluster.model.nodes.node import Node
from cluster.store.state import ClusterState
from stack.engine_api.well_known import LOGIN_LABEL

_CONTINUE_ALONE: Final = "cluster init --force-new-cluster"


def takeover_steps(state: ClusterState, survivor: Node, lost: Sequence[Node]) -> str:
    """Return the steps, as a sentence without a full stop."""
    names = " and ".join(sorted(node.shown_name for node in lost))
    steps = [
        f"If you cannot wait, switch {names} off at your provider",
        f"let {survivor.shown_name} take over with {takeover_command(survivor)}",
    ]
    if volumes := _restorable_volumes(state, lost):
        steps.append(f"and go on from the last backups with `stack backup restore {join(volumes)}`")
    return ", ".join(steps)


def takeover_command(survivor: Node) -> str:
    """Return the first command in backticks; it is for a laptop if the node's login is known."""
    if login := login_of(survivor):
        return f"`stack -H {quote(f'ssh://{login}')} {_CONTINUE_ALONE}`"
    return f"`sudo stack {_CONTINUE_ALONE}` there"


def login_of(node: Node) -> str:
    """Return the SSH destination with which a node was added, or ""."""
    return node.spec.labels.get(LOGIN_LABEL, "").removeprefix("ssh://")


def _restorable_volumes(state: ClusterState, lost: Sequence[Node]) -> list[str]:
    """Return the volumes of lost nodes whose present data has a backup on another node."""
    lost_ids = {node.id for node in lost}
    homes = homes_of(state)
    keepers = (node for node in state.nodes if node.id not in lost_ids)
    names = set[str]()
    for keeper in keepers:
        for backup in keeper.backups:
            home = homes.get(backup.volume)
            if home is None or backup.is_damaged or keeper.status.state == "down":
                continue
            if home.node_id in lost_ids and home.descends_from(backup):
                names.add(backup.volume)
    return sorted(name for name in names if not is_renewable(state, name))
