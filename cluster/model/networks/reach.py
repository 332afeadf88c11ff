"""What the cluster knows of the paths between its nodes, and of nodes that were silent for a while.

A *path* is the way through the tunnels from one node to another. Each node probes its paths
(`cluster.network.paths`) and reports the bad ones, which together are its *reach*.
"""

from typing import Final

from cluster.model.ids import NodeId
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import DurationNs, Timestamp

SHORT_SILENCE_S: Final = 30.0
"""A stall of a server, or systemd's restart of a daemon that hangs, is over within this time."""

MAX_BAD_PATHS: Final = 32
"""A node reports so many, which is enough to show that it is cut off."""


class BadPath(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The path to a node carries nothing, or with `is_lossy` only a part of the packets."""

    node_id: NodeId
    is_encrypted: bool = False
    is_lossy: bool = False


class Reach(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The bad paths of a node; with `lacks_service`, all tasks of a service lie behind them."""

    bad_paths: tuple[BadPath, ...] = ()
    lacks_service: bool = False


class Silence(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A time in which a running node was not heard; with `is_stall`, its stackd stood still."""

    ended_at: Timestamp
    length_ns: DurationNs
    is_stall: bool = False
