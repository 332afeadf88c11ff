"""Records on which node the data of each volume is, and which volumes are being transferred.

That node is the volume's home. It is recorded when a task that needs the data gets its node
(`claims`). From then on the task waits for that node rather than begin with an empty volume. The
home changes when the data was moved to another node, or when a user says so. It is forgotten when
the cluster removes the volume. It stays when the service is scaled or removed, and when the volume
vanishes from the engine (`vanished`).

A hold keeps tasks from using a volume during a transfer. While the hold is open, it names no node
yet and running tasks go on. An old copy is the data that stays behind on a former home.
"""

from collections.abc import Iterator, Mapping, Sequence, Set

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument, Unavailable
from cluster.locality.anonymous import hand_down, record_anonymous, volumes_of_slot
from cluster.locality.exchanges import BEING_RESTORED, unfinished_volumes
from cluster.locality.places import VolumePlaces
from cluster.locality.restored import settle_homes
from cluster.locality.vanished import is_missed, is_namesake
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import NodeVolume, VolumeHold, VolumeHome
from cluster.model.volumes.volume_recovery import LeftVolume
from cluster.store.state import ClusterState, wanted_key
from cluster.store.transaction import Transaction


def homes_of(state: ClusterState) -> Mapping[str, VolumeHome]:
    """Return the recorded homes by name of the volume."""
    return state.cluster.volume_homes if state.cluster is not None else {}


def home_node(state: ClusterState, name: str) -> Node | None:
    """Return the node that is the home of a volume, if it is still in the cluster."""
    home = homes_of(state).get(name)
    return None if home is None else state.node(home.node_id)


def node_with_data(state: ClusterState, name: str) -> Node | None:
    """Return the node that is ready and has the data of a volume; None if the volume is lost."""
    node = home_node(state, name)
    return node if node and node.has_volume(name) and node.status.state == "ready" else None


def is_known_empty(state: ClusterState, name: str) -> bool:
    """Whether the nodes that have a volume's data are in touch, and see no file in it.

    The last report of a silent node does not count, as its tasks may have written since.
    """
    home = homes_of(state).get(name)
    nodes = [node for node in state.nodes if node.has_volume(name)]
    if home is not None:
        if home.hold is not None or home.is_awaited or home.doubt is not None:
            return False
        nodes = [node for node in nodes if node.id == home.node_id]
    if not nodes or any(node.status.state != "ready" or node.is_unreported for node in nodes):
        return False
    reported = (volume for node in nodes for volume in node.volumes or ())
    return all(volume.is_empty for volume in reported if volume.name == name)


def left_volumes(state: ClusterState) -> Iterator[tuple[LeftVolume, Node]]:
    """Yield each volume that a recovery has left behind, with the node that has it.

    If that node has joined again, it is found by its host name. Other removed nodes are skipped.
    """
    for left in state.cluster.left_volumes if state.cluster is not None else ():
        hosts = (node for node in state.nodes if node.hostname == left.node_name)
        node = state.node(left.node_id) or next(hosts, None)
        if node is not None:
            yield left, node


def report_volumes(
    tx: Transaction, node: Node, volumes: Sequence[NodeVolume], removed: Sequence[str] = ()
) -> None:
    """Store all volumes that a node reports, and record or forget homes accordingly.

    `removed` are those that the node has removed itself. An empty volume in the place of one that
    has vanished is left out, so that the volume counts as missing everywhere.
    """
    before = tx.state
    last = {volume.name: volume for volume in node.volumes or ()}
    own = {name: home for name, home in homes_of(before).items() if home.node_id == node.id}
    volumes = [
        one
        for one in volumes
        if one.name not in own or not is_namesake(own[one.name], last.get(one.name), one)
    ]
    node = replace(node, volumes=tuple(volumes), is_unreported=False)
    tx.update(node)
    reported = frozenset(volume.name for volume in volumes)
    homes = dict(homes_of(tx.state))
    for name, home in homes_of(tx.state).items():
        is_gone = name not in reported and (name in last or name in removed)
        if name in own and name in reported:
            has_vanished = home.has_vanished and home.hold is not None
            homes[name] = replace(
                home, may_create=False, has_vanished=has_vanished, failover_error=""
            )
        elif home.hold is not None and home.hold.is_new:
            continue  # a reported removal concerns an earlier attempt to fill the volume
        elif name in own and name in removed and not home.has_vanished:  # not after a failed load
            _forget_or_reset(before, homes, name)
        elif name in own and is_gone and name in last:
            _note_vanished(before, homes, last[name])
        elif name in reported and _has_come_back(tx.state, home, node):
            homes[name] = replace(_with_history_of(_home(node, home), home), mark=home.mark)
        elif is_gone and node.id in home.former_nodes:
            former_nodes = _without(home.former_nodes, node.id)
            if former_nodes or not home.may_create:
                homes[name] = replace(home, former_nodes=former_nodes)
            else:
                del homes[name]  # the data itself was removed before
    _add_homes_from_tasks(tx, homes, node, reported)
    for volume in volumes:
        if volume.name in homes and homes[volume.name].node_id == node.id:
            homes[volume.name] = replace(
                homes[volume.name], content=volume.content, databases=volume.databases
            )
    _write(tx, homes)
    record_anonymous(tx, node)
    hand_down(tx, before)
    settle_homes(tx)


def _note_vanished(state: ClusterState, homes: dict[str, VolumeHome], last: NodeVolume) -> None:
    """Keep the home of a volume that has vanished there, unless nothing was lost with it.

    A home that has had backups stays in any case, as they would no longer count as its own.
    """
    home = homes[last.name]
    if home.has_vanished or is_missed(state, last, home):
        homes[last.name] = replace(home, has_vanished=True)
    elif home.hold is None and not home.may_create and not home.generation:
        _forget_or_reset(state, homes, last.name)


def _add_homes_from_tasks(
    tx: Transaction, homes: dict[str, VolumeHome], node: Node, reported: Set[str]
) -> None:
    """Add to `homes` the volumes without a home to which tasks on a node are bound.

    The tasks were placed when their service had several replicas, or before homes were stored.
    Services that use one name on several nodes, each with data of its own, get no home.
    """
    places = VolumePlaces(tx.state, tx.now)
    for task in tx.state.tasks.find("load", wanted_key(node.id)):
        for name in places.bound_volumes(task):
            if name in reported and name not in homes and places.nodes_in_use(name) == {node.id}:
                homes[name] = _home(node)


def use_volume(tx: Transaction, name: str, node: Node) -> None:
    """Let tasks use a volume on another node, as it is there; it begins empty if the node lacks it.

    Raises:
        FailedPrecondition: the volume is in use.
    """
    check_free(tx.state, name)
    places = VolumePlaces(tx.state, tx.now)
    others = (one for one in tx.state.nodes if one.status.state == "ready" and one.id != node.id)
    for other in others:
        for task in tx.state.tasks.find("load", wanted_key(other.id)):
            # An anonymous volume binds no task until its first write has been reported.
            anonymous = [one.name for one in volumes_of_slot(tx.state, task)]
            if name in places.bound_volumes(task) or name in anonymous:
                raise FailedPrecondition(
                    f"{task.name} uses volume {name}: move it with `stack volume move`"
                )
    # Other nodes' data of this name is no old copy.
    home = replace(_home(node), may_create=not node.has_volume(name))
    former = homes_of(tx.state).get(name)
    is_there = former is not None and former.node_id == node.id and node.has_volume(name)
    if former is not None and is_there and not (former.has_vanished or former.doubt):
        home = replace(_with_history_of(home, former), mark=former.mark)  # it is the same data
    set_home(tx, name, home)


def claim_home(tx: Transaction, name: str) -> None:
    """Record the home of a volume that only one node has, before a second node gets a copy."""
    having = [one for one in tx.state.nodes if any(v.name == name for v in one.volumes or ())]
    if name not in homes_of(tx.state) and len(having) == 1:
        set_home(tx, name, _home(having[0]))


def begin_transfer(
    tx: Transaction, name: str, source: Node, target: Node, hold: VolumeHold
) -> None:
    """Record that a volume's data is on `source` and that `target` receives it, and hold it."""
    home = homes_of(tx.state).get(name) or _home(source)
    former_nodes = (*_without(home.former_nodes, target.id), target.id)
    home = replace(home, former_nodes=former_nodes, old_copies=_copies_off(home, target))
    set_home(tx, name, replace(home, hold=hold))


def load_target(state: ClusterState, name: str, node: Node | None) -> Node:
    """Return where to load a volume: on its home, unless `node` is given.

    Raises:
        InvalidArgument: the volume has no home, and no node is given.
        FailedPrecondition: the volume is in use on another node.
    """
    home_id = VolumePlaces(state, Timestamp(0)).home_of(name)
    there = state.node(home_id) if home_id is not None else None
    if node is None:
        if there is None:
            raise InvalidArgument(f"volume {name} is on no node: name one with --node")
        return there
    if there is not None and there.id != node.id and there.status.state == "ready":
        raise FailedPrecondition(
            f"volume {name} is on {there.shown_name}: load it there, or move it first"
        )
    return node


def forget_home(tx: Transaction, name: str, node_id: NodeId) -> None:
    """Forget the home of a volume that was removed from a node, and that the node has it.

    Until its next report, a task would otherwise go there for the data, and start empty.
    """
    node = tx.state.node(node_id)
    if node is not None and node.volumes:
        tx.update(replace(node, volumes=tuple(one for one in node.volumes if one.name != name)))
    homes = dict(homes_of(tx.state))
    if name in homes and homes[name].node_id == node_id:
        before = tx.state
        _forget_or_reset(before, homes, name)
        _write(tx, homes)
        hand_down(tx, before)


def inherit_homes(tx: Transaction, former: Node, node: Node, node_name: str) -> None:
    """Move the homes of the node `former` to `node`, the same host after it has rejoined."""
    homes = {}
    for name, home in homes_of(tx.state).items():
        if home.node_id == former.id:
            homes[name] = replace(home, node_id=node.id, node_name=node_name)
        else:
            with_old_copies = (node.id if one == former.id else one for one in home.former_nodes)
            homes[name] = replace(home, former_nodes=tuple(with_old_copies))
    _write(tx, homes)
    if (cluster := tx.state.cluster) is not None:
        paths = (
            replace(one, node_id=node.id) if one.node_id == former.id else one
            for one in cluster.path_homes
        )
        tx.update(replace(cluster, path_homes=tuple(paths)))


def hold_volume(tx: Transaction, name: str, node: Node, hold: VolumeHold) -> None:
    """Keep tasks on a node from using a volume until `release_volume`; its home stays.

    Raises:
        FailedPrecondition: the volume is being transferred.
    """
    check_free(tx.state, name)
    home = homes_of(tx.state).get(name)
    hold = replace(hold, node_id=node.id, is_new=home is None)
    set_home(tx, name, replace(home or _home(node), hold=hold))


def close_hold(tx: Transaction, name: str, node: Node, hold_id: str) -> None:
    """Stop all tasks on a node that use a volume with an open hold.

    Raises:
        Unavailable: the hold has ended.
    """
    home = homes_of(tx.state).get(name)
    if home is None or home.hold is None or home.hold.id != hold_id:
        raise Unavailable("another leader has ended the move: run it again")
    closed = replace(home, hold=replace(home.hold, node_id=node.id))
    set_home(tx, name, closed)


def release_volume(tx: Transaction, name: str, hold_id: str, node: Node | None = None) -> bool:
    """End a hold, and in the same step make `node` the volume's home if it is given.

    Return False if the hold has ended before; then nothing changes.
    """
    home = homes_of(tx.state).get(name)
    if home is None or home.hold is None or home.hold.id != hold_id:
        return False
    if node is None:
        _end_holds(tx, {name})
    else:
        is_loaded_off_home = home.hold.node_id == node.id and node.id != home.node_id
        new = _home(node, None if home.hold.is_new or is_loaded_off_home else home)
        is_moved = home.hold.node_id != node.id
        set_home(tx, name, _with_history_of(new, home) if is_moved else new)
    return True


def set_home(tx: Transaction, name: str, home: VolumeHome) -> None:
    """Store a changed home."""
    _write(tx, {**homes_of(tx.state), name: home})


def release_all(tx: Transaction) -> None:
    """End all holds: the leader that made the transfers is gone, and their data is where it was."""
    _end_holds(tx, homes_of(tx.state).keys())


def _end_holds(tx: Transaction, names: Set[str]) -> None:
    homes = dict(homes_of(tx.state))
    for name in names:
        hold = homes[name].hold
        if hold is not None and hold.is_new:
            del homes[name]
        else:
            homes[name] = replace(homes[name], hold=None)
    _write(tx, homes)


def check_free(state: ClusterState, name: str) -> None:
    """Refuse to touch a volume while its data is transferred.

    Raises:
        FailedPrecondition: it is held.
    """
    home = homes_of(state).get(name)
    if home is not None and home.hold is not None:
        raise FailedPrecondition(f"volume {name} {home.hold.reason}: wait until that has ended")
    if name in unfinished_volumes(state):
        raise FailedPrecondition(f"volume {name} {BEING_RESTORED}: wait until that has ended")


def _forget_or_reset(state: ClusterState, homes: dict[str, VolumeHome], name: str) -> None:
    """Forget the home of a volume that was removed there.

    While other nodes have old copies, the home is only reset, so that no copy takes the volume's
    place. The next volume of that name has other data, so its backups must not replace earlier
    ones.
    """
    if any(state.node(one) is not None for one in homes[name].former_nodes):
        homes[name] = replace(
            homes[name],
            may_create=True,
            has_vanished=False,
            generation=0,
            origin=None,
            restore_test=None,
            content="",
            databases=(),
        )
    else:
        del homes[name]


def _has_come_back(state: ClusterState, home: VolumeHome, node: Node) -> bool:
    """Whether a volume's home left the cluster and joined again as `node`, as after a restore."""
    if home.is_awaited or home.node_id == node.id or home.node_name != node.hostname:
        return False
    if node.id in home.former_nodes:  # a restore has made this volume, and has yet to fill it
        return False
    former = state.node(home.node_id)
    return former is None or (
        former.status.state != "ready" and node.meta.created_at > former.status.since
    )


def _home(node: Node, former: VolumeHome | None = None) -> VolumeHome:
    """Return a home on `node`; the data on the `former` one becomes an old copy."""
    known = (*former.former_nodes, former.node_id) if former is not None else ()
    former_nodes = _without(tuple(dict.fromkeys(known)), node.id)
    home = VolumeHome(node_id=node.id, node_name=node.shown_name, former_nodes=former_nodes)
    return home if former is None else replace(home, old_copies=_copies_off(former, node))


def _copies_off(home: VolumeHome, node: Node) -> tuple[LeftVolume, ...]:
    """Return the records of a volume's old copies on other nodes."""
    others = (one for one in home.old_copies if one.node_id != node.id)
    return tuple(one for one in others if one.node_name != node.hostname)


def _with_history_of(home: VolumeHome, former: VolumeHome) -> VolumeHome:
    """Return `home` with what `former` knows about the data and its backups."""
    return replace(
        home,
        doubt=former.doubt,
        generation=former.generation,
        origin=former.origin,
        replaced=former.replaced,
        keepers=former.keepers,
        has_default_backups=former.has_default_backups,
        restore_test=former.restore_test,
        content=former.content,
        databases=former.databases,
        shrinkage=former.shrinkage,
        setbacks=former.setbacks,
    )


def _without(nodes: tuple[NodeId, ...], node_id: NodeId) -> tuple[NodeId, ...]:
    return tuple(one for one in nodes if one != node_id)


def _write(tx: Transaction, homes: Mapping[str, VolumeHome]) -> None:
    if (cluster := tx.state.cluster) is not None:
        tx.update(replace(cluster, volume_homes=dict(sorted(homes.items()))))
