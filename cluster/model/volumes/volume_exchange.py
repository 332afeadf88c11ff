"""The stored record of an exchange, by which a restore replaces the data of a volume.

`cluster.features.volumes.leader.replacements` describes the steps. The former data is *set aside*:
it moves to a volume with another name.
"""

from typing import Final

from cluster.model.ids import NodeId
from cluster.model.spec_struct import ObjectStruct
from stack.engine_api import well_known

KEPT_UNTIL_LABEL: Final = well_known.KEPT_UNTIL_LABEL
"""On a volume that a restore has set aside: when it is deleted, in seconds since 1970."""

TOGETHER_LABEL: Final = "com.stackyard.aside.together"
"""On the same volume: how many volumes that restore has set aside."""


class VolumeExchange(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """New data that may wait beside a volume. Only if it `is_decided` does it replace the old."""

    id: str  # of the restore
    volume: str
    node_id: NodeId
    node_name: str  # the host may join again as another node
    is_decided: bool = False
