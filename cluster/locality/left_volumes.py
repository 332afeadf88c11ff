"""Records the volumes that stay behind on a node when their data begins anew on another.

`cluster.features.backups` sets such a volume aside once its node is ready, or removes it if no
container has written to it. To set a volume aside is to keep its data under another name.
"""

from typing import Final

from msgspec.structs import replace

from cluster.model.cluster import Cluster
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.cron import name_stamp, time_of_stamp
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import NodeVolume
from cluster.model.volumes.volume_recovery import LeftVolume

KEPT_LEFT: Final = 1000
_NAME_CHARACTERS: Final = 200  # of the new name, before its ending


def with_left(
    cluster: Cluster, name: str, node_id: NodeId, node_name: str, now: Timestamp
) -> Cluster:
    """Return the cluster with the record that a node has a volume whose data no longer counts."""
    aside = aside_name(name, now)
    left = [one for one in cluster.left_volumes if (one.name, one.node_id) != (name, node_id)]
    left.append(LeftVolume(name=name, node_id=node_id, node_name=node_name, aside=aside))
    return replace(cluster, left_volumes=tuple(left[-KEPT_LEFT:]))


def aside_name(name: str, now: Timestamp) -> str:
    """Return the name under which the data of a volume is kept when it is set aside."""
    return f"{aside_stem(name)}-aside-{name_stamp(now)}"


def aside_time(volume: NodeVolume) -> Timestamp:
    """Return when a volume was set aside. Its name says so; older engines give its data's time."""
    return time_of_stamp(volume.name.rpartition("-aside-")[2]) or volume.created_at


def aside_stem(name: str) -> str:
    """Return the part of a volume's name that begins its `aside_name`."""
    return name[:_NAME_CHARACTERS]


def is_left_on(cluster: Cluster, name: str, node: Node) -> bool:
    """Whether a volume is yet to be set aside on a node, whose host may have joined again."""
    left = (one for one in cluster.left_volumes if one.name == name)
    return any(one.node_id == node.id or one.node_name == node.hostname for one in left)
