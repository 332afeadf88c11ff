"""Has nodes keep the directories that volumes have taken over, or mark them as outdated.

`directory_rules` decides, and `node.host_directories` touches the files. The functions for one
volume return a line for the user, or "" if the volume has no directory on that node.
"""

import asyncio
from typing import Final

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError
from cluster.features.volumes import directory_rules
from cluster.features.volumes.directory_steps import (
    KEEPS_DIRECTORIES,
    UNCHANGED,
    KeepDirectory,
    LeaveDirectory,
)
from cluster.features.volumes.leader.pipes import TRANSFER_TIMEOUT_S
from cluster.features.volumes.rules import directory_of
from cluster.locality.homes import homes_of
from cluster.model.nodes.node import Node
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore

LOOK_S: Final = 10.0

LEAVE_TIMEOUT_S: Final = 300.0
"""The step only renames, but waits until the node's disk has written all that it was given."""


async def keep_directory(
    state: ClusterState, requests: NodeRequests, node: Node, step: KeepDirectory
) -> str:
    """Arrange that staged data goes into the volume's directory; services may run meanwhile."""
    directory = directory_of(node, step.volume)
    home = homes_of(state).get(step.volume)
    if not directory or home is None or home.node_id != node.id:
        return ""
    fate = UNCHANGED
    if node.offers(KEEPS_DIRECTORIES):
        fate = await requests.ask(node, step, str, timeout_s=TRANSFER_TIMEOUT_S)
    return f"{directory} on {node.shown_name} {fate}"


async def leave_directory(
    state: ClusterState, requests: NodeRequests, node: Node, name: str
) -> str:
    """Mark the directory of a volume as outdated, after its data has gone on elsewhere.

    Raises:
        ClusterError: the node does not answer, or a container still has the volume.
    """
    directory = directory_of(node, name)
    if not directory:
        return ""
    fate = UNCHANGED
    if node.offers(KEEPS_DIRECTORIES):
        step = LeaveDirectory(volume=name, user=directory_rules.service_in(state, directory))
        fate = await requests.ask(node, step, str, timeout_s=LEAVE_TIMEOUT_S)
        log.info("directory left", volume=name, node=node.id, directory=directory, fate=fate)
    return f"{directory} on {node.shown_name} {fate}"


async def leave_after_move(
    state: ClusterState, requests: NodeRequests, node: Node, name: str
) -> str:
    """Do as `leave_directory`, but leave a failure to `mark_old_copies`: the move has succeeded."""
    try:
        return await leave_directory(state, requests, node, name)
    except ClusterError as error:
        place = f"{directory_of(node, name)} on {node.shown_name}"
        return f"{place} is outdated, and is not marked so yet ({error.text})"


async def mark_old_copies(store: ClusterStore, requests: NodeRequests, clock: Clock) -> None:
    """Mark the directories that an interrupted move or ``volume use`` has left, until cancelled."""
    done: set[tuple[str, int]] = set()
    while True:
        await asyncio.sleep(LOOK_S)
        state = store.view()
        for name, node, left_at in directory_rules.lately_left(state, clock.now()):
            if (name, left_at) in done or homes_of(store.view()) != homes_of(state):
                continue
            with log.warning_on(ClusterError, event="cannot mark a directory", volume=name):
                await leave_directory(state, requests, node, name)
                done.add((name, left_at))
