"""The record of a volume's failover, from which the doctor says what it has cost."""

from cluster.model.ids import NodeId
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp


class Failover(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """At `at`, the backup of `taken_at` took the place of the data on a lost node."""

    at: Timestamp
    taken_at: Timestamp
    node_id: NodeId
    node_name: str
