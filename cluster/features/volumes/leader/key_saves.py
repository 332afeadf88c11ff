"""Has a node ask the Redis servers of volumes to save, before a backup or a `stack volume save`.

`node.redis_saves` is the node's side.
"""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError
from cluster.features.volumes.leader.pipes import NODE_TIMEOUT_S
from cluster.features.volumes.steps import SAVE_KEYS_S, SaveKeys
from cluster.locality.databases import keeps_keys_in
from cluster.locality.storage import Storage, storage_map
from cluster.model.nodes.node import Node
from cluster.model.volumes.unsaved_keys import NOT_ASKED
from cluster.store.state import ClusterState

_Reasons = dict[str, Annotated[str, msgspec.Meta(max_length=32)]]


async def save_keys(
    requests: NodeRequests, state: ClusterState, node: Node, names: Sequence[str]
) -> dict[str, str]:
    """Return the volumes that lack the newest keys, each with a word of `unsaved_keys`.

    It raises nothing, as the files of the volumes are worth keeping in any case.
    """
    step = SaveKeys(volumes=tuple(names))
    try:
        return await requests.ask(node, step, _Reasons, timeout_s=SAVE_KEYS_S + NODE_TIMEOUT_S)
    except ClusterError:
        return {name: NOT_ASKED for name in names if _is_of_redis(state, name)}


def _is_of_redis(state: ClusterState, name: str) -> bool:
    services = storage_map(state).group_of(Storage("volume", name)).services
    return any(keeps_keys_in(service, name) for service in services)
