"""The stored values and constants of failover, and of restoring volumes from backups."""

from typing import Annotated, Final

import msgspec

from cluster.model.ids import NodeId
from cluster.model.spec_struct import ObjectStruct

FEATURE: Final = "recovery"
"""What a node reports if it keeps to leases, restores backups, and sets volumes aside."""

ASIDE_LABEL: Final = "com.stackyard.aside"
"""Of a volume that was set aside; the value is its former name."""


LEASE_VOLUMES: Final = 5000
"""In one request; a node with more sends several."""


class LeftVolume(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A volume that was recovered without its node, where it gets the name `aside` in time."""

    name: str
    node_id: NodeId
    node_name: str  # the host may join again as another node
    aside: str


class Lease(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The volumes with which a node asks to go on, and in the response those with which it may."""

    volumes: Annotated[frozenset[str], msgspec.Meta(max_length=LEASE_VOLUMES)] = frozenset()
