"""Has the old copies of moved volumes set aside, and remembers which asides they are.

An *old copy* is the data that stays on a volume's former home. Under the volume's name, any
container could start on it. So it becomes an *aside*, a volume with another name, in the same way
as the data that a recovery leaves behind (`left_volumes`).

Unlike other asides, an old copy has nothing that the current data lacks, so a prune may take it.
That ends when the data begins anew on another node, as the new home has no record of the copy.
"""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from cluster.locality.homes import homes_of, set_home
from cluster.locality.left_volumes import is_left_on, with_left
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_of_stamp
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from cluster.model.volumes.volume_recovery import ASIDE_LABEL, LeftVolume
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction


def record_on(home: VolumeHome | None, node: Node) -> LeftVolume | None:
    """Return the record of a volume's old copy on a node. It outlasts the copy itself."""
    records = home.old_copies if home is not None else ()
    own = (one for one in records if one.node_id == node.id or one.node_name == node.hostname)
    return next(own, None)


def old_copy_on(state: ClusterState, name: str, node: Node) -> str:
    """Return the aside in which a node has the old copy of a volume; "" if it has none."""
    record = record_on(homes_of(state).get(name), node)
    return record.aside if record is not None and node.has_volume(record.aside) else ""


def is_old_copy(state: ClusterState, volume: NodeVolume, node: Node) -> bool:
    """Whether a node's volume is an aside with an old copy."""
    former = volume.labels.get(ASIDE_LABEL)
    return former is not None and old_copy_on(state, former, node) == volume.name


def is_being_set_aside(state: ClusterState, name: str, node: Node) -> bool:
    """Whether a node's old copy of a volume is about to get its new name."""
    if state.cluster is None or record_on(homes_of(state).get(name), node) is None:
        return False
    return node.status.state == "ready" and is_left_on(state.cluster, name, node)


def leave_old_copies(tx: Transaction, names: Collection[str], node: Node) -> None:
    """Record that a node is to set aside its old copies of volumes that belong together."""
    stamp = _new_stamp(tx)
    for name in names:
        assert tx.state.cluster is not None
        cluster = with_left(tx.state.cluster, name, node.id, node.shown_name, stamp)
        tx.update(cluster)
        home = homes_of(tx.state)[name]
        set_home(tx, name, replace(home, old_copies=(*home.old_copies, cluster.left_volumes[-1])))


def _new_stamp(tx: Transaction) -> Timestamp:
    """Return the present time, or a later one: an undo takes all asides with the same stamp."""
    return Timestamp(max([tx.now, *(at + SECOND_NS for at in _stamps(tx.state))]))


def _stamps(state: ClusterState) -> Iterator[Timestamp]:
    """Yield the stamps of all asides, as a restore may have made one in this very second."""
    names = [record.aside for home in homes_of(state).values() for record in home.old_copies]
    volumes = (volume for node in state.nodes for volume in node.volumes or ())
    names += (volume.name for volume in volumes if ASIDE_LABEL in volume.labels)
    for name in names:
        yield time_of_stamp(name.rpartition("-aside-")[2]) or Timestamp(0)
