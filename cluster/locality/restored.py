"""Decides when a cluster that was restored from a backup can trust the home of a volume again.

A volume's home is the node that is recorded as having its data.

The data may have moved since the backup, and the move has left an old copy at the recorded home. So
`cluster.orchestrator.restored_state` puts all homes in doubt, and marks all nodes as unreported.
While `doubt_about` objects, `places` starts no task on the volume, and nothing takes its data for a
move or a backup.

| the volume | its tasks |
|---|---|
| a node is unreported | wait for that node |
| a node has it that is not its home, or several have it and it has none | wait for a choice |
| otherwise | start |

A task of the backup that still runs goes on, but proves nothing: while its node was cut off, the
volume may have been restored or begun anew elsewhere. It is stopped if another node reports the
volume. The doubt also ends with a new home, as from `stack volume use` or a restore.
"""

from collections.abc import Sequence
from shlex import quote
from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.locality.place import AllowedNodes, refused
from cluster.locality.storage import Storage, storage_map
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.task_work import has_worked
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.volumes.volume import HomeDoubt, VolumeHome
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.wording import name_some

_NAMED: Final = 10


def doubt_about(state: ClusterState, name: str) -> AllowedNodes | None:
    """Return why the cluster cannot know where a volume's newest data is; None if it can."""
    if state.cluster is None or not state.cluster.generation:  # never restored
        return None
    home = state.cluster.volume_homes.get(name)
    if home is not None and home.doubt is None:
        return None
    is_fetched = home is not None and home.doubt is not None and home.doubt.is_fetched
    missing = [] if is_fetched else unreported_nodes(state)
    if missing:
        where = f"volume {name} may have newer data on {_listed(missing)} than the backup recorded"
        gone = [node for node in missing if node.status.state == "down"]
        if not gone:
            return AllowedNodes(refusal=f"{where}: its volumes are not reported yet", is_brief=True)
        return refused(where, way_to_reports(state, gone))
    having = _nodes_with(state, name, home)
    if home is not None and all(node.id == home.node_id for node in having):
        return None
    if home is None and (len(having) < 2 or _has_run_with(state, name)):
        return None
    return _waiting_for_choice(state, name, home, having)


def has_begun_in_doubt(state: ClusterState, name: str, task: Task) -> bool:
    """Whether a task started despite the doubt about a volume, as one of several replicas."""
    home = state.cluster.volume_homes.get(name) if state.cluster is not None else None
    if home is None or home.doubt is None or home.doubt.is_fetched:
        return False
    return task.meta.created_at >= home.doubt.since and doubt_about(state, name) is not None


def check_certain(state: ClusterState, name: str) -> None:
    """Refuse to take a volume's data for the newest while that is in doubt.

    Raises:
        FailedPrecondition: it is.
    """
    if doubt := doubt_about(state, name):
        raise FailedPrecondition(doubt.refusal)


def check_no_choice(state: ClusterState, node: Node) -> None:
    """Refuse to remove a node whose volume may be the newest: the other one would win unasked.

    Raises:
        FailedPrecondition: a volume that it has reported waits for a choice.
    """
    homes = state.cluster.volume_homes if state.cluster is not None else {}
    for name in (one.name for one in node.volumes or ()):
        home = homes.get(name)
        is_needed = storage_map(state).group_of(Storage("volume", name)).services
        is_rival = home.node_id != node.id if home is not None else bool(is_needed)
        if is_rival and doubt_about(state, name) and node in _nodes_with(state, name, home):
            raise FailedPrecondition(
                f"node {node.shown_name} may have the newest data of volume {name}: first choose"
                f" the node whose data to keep, with `stack volume use {name} NODE`"
            )


def settle_homes(tx: Transaction) -> None:
    """Stop the tasks of a doubted volume that a second node reports, and end settled doubts."""
    state = tx.state
    cluster = tx.state.cluster
    if cluster is None:
        return
    homes = dict(cluster.volume_homes)
    is_complete = not unreported_nodes(state)
    for name, home in cluster.volume_homes.items():
        if (doubt := home.doubt) is None:
            continue
        if any(node.id != home.node_id for node in _nodes_with(state, name, home)):
            for task in () if doubt.is_fetched else _users_at_home(tx.state, name, home):
                tx.update(replace(task, desired_state=TaskState.SHUTDOWN))
        elif is_complete:
            homes[name] = replace(home, doubt=None)
    tx.update(replace(cluster, volume_homes=homes))


def await_reports(tx: Transaction, names: Sequence[str]) -> None:
    """Let tasks use volumes that a user has restored, but doubt them if a late node has one."""
    cluster = tx.state.cluster
    if cluster is not None and unreported_nodes(tx.state):
        doubt = HomeDoubt(is_fetched=True)
        homes = cluster.volume_homes
        changed = {name: replace(homes[name], doubt=doubt) for name in names if name in homes}
        tx.update(replace(cluster, volume_homes={**homes, **changed}))


def unreported_nodes(state: ClusterState) -> list[Node]:
    """Return the nodes that have not reported their volumes since the restore, by name."""
    return sorted(state.nodes.find("unreported", ""), key=_order)


def way_to_reports(state: ClusterState, missing: Sequence[Node]) -> str:
    """Return what a user can do about nodes that are down and unreported."""
    names = " ".join(name_for_commands(state, node) for node in missing[:_NAMED])
    their = "its" if len(missing) == 1 else "their"
    return (
        f"let {_listed(missing)} join again, or give {their} data up with `stack node rm {names}`"
    )


def name_for_commands(state: ClusterState, node: Node) -> str:
    """Return the word that finds a node in a command: its name, or its ID if others have that."""
    same = state.nodes.count("name", node.shown_name)
    return quote(node.shown_name) if same == 1 else node.id


def _waiting_for_choice(
    state: ClusterState, name: str, home: VolumeHome | None, having: Sequence[Node]
) -> AllowedNodes:
    """Return the refusal that asks which of some nodes has the newest data of a volume."""
    choices = " or ".join(
        f"`stack volume use {name} {name_for_commands(state, node)}`" for node in having[:_NAMED]
    )
    recorded = "the backup did not know it"
    users: list[Task] = []
    if home is not None:
        recorded = f"the restored cluster has its data on {home.node_name}"
        users = _users_at_home(state, name, home)
    if users:
        stop = " ".join(sorted({f"{task.service_name}=0" for task in users}))
        choices += f"; to change its node, first run `stack service scale {stop}`"
    problem = f"volume {name} is on {_listed(having)}, and {recorded}"
    return refused(problem, f"choose the newest data with {choices}")


def _nodes_with(state: ClusterState, name: str, home: VolumeHome | None) -> list[Node]:
    """Return the nodes that have reported data of a volume that is not known to be old."""
    old = home.former_nodes if home is not None else ()
    found = (
        node
        for node in state.nodes
        if not node.is_unreported and node.id not in old
        if any(one.name == name and one.has_own_data for one in node.volumes or ())
    )
    return sorted(found, key=_order)


def _users_at_home(state: ClusterState, name: str, home: VolumeHome) -> list[Task]:
    """Return the tasks that run at the home of a volume, and need it."""
    volume = Storage("volume", name)
    needs_of = storage_map(state).needs_of_task
    return [
        task
        for task in (state.tasks_of_node(home.node_id) if home.node_id else ())
        if task.is_active and task.status.state >= TaskState.ASSIGNED
        if volume in needs_of(task, state.service(task.service_id))
    ]


def _has_run_with(state: ClusterState, name: str) -> bool:
    """Whether tasks have run with a volume that has no home: each has its own data then."""
    return any(
        has_worked(task) and any(volume.name == name for volume in volumes_of(task))
        for service in storage_map(state).group_of(Storage("volume", name)).services
        for task in state.tasks_of_service(service.id)
    )


def _listed(nodes: Sequence[Node]) -> str:
    return name_some((node.shown_name for node in nodes), _NAMED)


def _order(node: Node) -> tuple[str, str]:
    return node.shown_name, node.id
