"""The stored values and constants of failover, and of restoring volumes from backups.

A lease is the leader's permission for a node to keep running containers on volumes with
`failover_after`. To set a volume aside is to keep it under another name, after it was recovered on
another node.
"""

from typing import Annotated, Final

import msgspec

from cluster.model.ids import NodeId
from cluster.model.spec_struct import ObjectStruct
from stack.engine_api import well_known

UNFENCED: Final = "unfenced"
"""What a node reports for as long as it may have a lease that never ends. It gets no failover."""


ASIDE_LABEL: Final = well_known.ASIDE_LABEL


LEASE_VOLUMES: Final = 5000
"""In one request; a node with more sends several."""


class LeftVolume(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A volume left on a lost node after a recovery; that node later renames it to `aside`."""

    name: str
    node_id: NodeId
    node_name: str  # the host may join again as another node
    aside: str


class Lease(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The volumes that a node asks to keep using; in the response, those that it may use.

    A node asks `in_outage` if its engine does not respond, while the containers of the volumes run.
    The response `is_needless` if no failover could follow. It `is_endless` if the leader also knows
    that the node is `UNFENCED`.
    """

    volumes: Annotated[frozenset[str], msgspec.Meta(max_length=LEASE_VOLUMES)] = frozenset()
    in_outage: bool = False
    is_needless: bool = False
    is_endless: bool = False
