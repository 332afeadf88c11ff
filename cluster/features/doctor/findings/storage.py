"""Finds storage that is split between nodes, has other options or has a second writer; pure.

`cluster.locality.storage` says which services need which storage on one node. The scheduler keeps
new tasks together, but it moves no running task. So tasks that were placed before may be apart, and
so may the replicas of an earlier release (`cluster.locality.replicas`).

*Storage* is a volume or the path of a bind mount. A mount is *binding* if its task must run on the
node with the data.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from shlex import quote
from typing import NamedTuple

from cluster.locality.databases import may_be_database
from cluster.locality.homes import homes_of
from cluster.locality.mount_conflicts import other_options, other_writers
from cluster.locality.paths import homes_of_path, is_on_network
from cluster.locality.places import VolumePlaces, is_on_each_node
from cluster.locality.renewal import brings_files
from cluster.locality.replicas import nodes_of_copies, nodes_with_files, spread_storage
from cluster.locality.storage import Storage, Use, storage_map, uses_of
from cluster.locality.twins import are_replicas_members
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import limit_per_node
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.project_files import shown_path
from stack.engine_api.volume_options import way_out


class _User(NamedTuple):
    """A running task with some storage."""

    service: Service
    node: Node
    use: Use


def storage_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield all problems of volumes and paths that need no knowledge of backups."""
    yield from mount_findings(state)
    for service in state.services:
        yield from _spread_replicas(state, service)
    for storage, users in sorted(_users(state).items()):
        joined = [one for one in users if one.use.is_binding or storage.kind == "temporary"]
        yield from _split(state, storage, joined)
        if storage.kind == "path":
            yield from _beside_volume(state, storage, users[0])


def mount_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield volumes that have other options than a service asks for, or a second writer."""
    for service in state.services:
        for conflict in other_options(state, service.spec):
            name = conflict.mount.source
            text = f"volume {name} has {conflict.text}, which service {service.spec.name} asks for"
            severity: Severity = "error" if conflict.is_other_data else "warning"
            found = finding(severity, "volumes.options", conflict.node, text, way_out(name))
            yield found.about(services=[service.spec.name], volumes=[name])
        if service.spec.is_global or service.spec.replicas:
            for node, volume, text, remedy in other_writers(state, service.spec):
                found = finding("warning", "volumes.writers", node, text, remedy)
                yield found.about(services=[service.spec.name], volumes=[volume.name])


def _spread_replicas(state: ClusterState, service: Service) -> Iterator[Finding]:
    """Yield an error if the replicas of a service have different files under one name."""
    split = sorted(one for one in spread_storage(state, service) if _is_split(state, service, one))
    if not split or are_replicas_members(state, service):
        return
    ids = set().union(*(nodes_of_copies(state, service, one) for one in split))
    nodes = sorted(filter(None, map(state.node, ids)), key=lambda node: node.shown_name)
    text = (
        f"the replicas of service {service.spec.name} see different files in"
        f" {', '.join(map(str, split))}: {', '.join(node.shown_name for node in nodes)} each have"
        " their own"
    )
    name = service.spec.name
    choice = f"stack volume use {quote(split[0].name)} NODE"
    remedy = f"run `{choice}`"
    if may_be_database(state, service.spec):
        remedy = f"run `stack service scale {name}=0 && {choice} && stack service scale {name}=1`"
    elif limit := limit_per_node(service.spec):
        remedy = f"deploy it without {limit}, and {remedy}"
    remedy += "; it then runs on one node, and the files of the others are kept, but not merged"
    key = "same_on_all_nodes" if split[0].kind == "path" else "scratch"
    remedy += f". If each node may have its own, add x-stack: {{{key}: true}}"
    found = finding("error", "volumes.spread", nodes[0] if nodes else None, text, remedy)
    yield found.about(services=[name])


def _is_split(state: ClusterState, service: Service, storage: Storage) -> bool:
    """Whether spread replicas have copies that should be one; the project's files are the same."""
    if storage.kind == "volume":
        is_given = brings_files(service, storage.name) and not nodes_with_files(state, storage.name)
        if is_given or is_on_each_node(state, storage.name):
            return False
    return len(nodes_of_copies(state, service, storage)) > 1


def _users(state: ClusterState) -> dict[Storage, list[_User]]:
    """Return the running tasks that use each storage, except those of jobs and global services."""
    found: defaultdict[Storage, list[_User]] = defaultdict(list)
    storages = storage_map(state)
    for service in state.services:
        if service.spec.is_global or service.spec.is_job or not any(uses_of(service)):
            continue
        for task in state.tasks_of_service(service.id):
            node = state.node(task.node_id)
            if node is None or not task.is_wanted or task.status.state is not TaskState.RUNNING:
                continue
            needs = storages.needs_of_task(task, service)
            for use in uses_of(service, task.slot, task.spec):
                for storage in {use.storage, *filter(use.storage.overlaps, needs)}:
                    found[storage].append(_User(service, node, use))
    return found


def _split(state: ClusterState, storage: Storage, users: Sequence[_User]) -> Iterator[Finding]:
    """Yield a finding if tasks that should share some storage use it on different nodes."""
    if len({user.node.id for user in users}) <= 1:
        return
    node = _node_with_data(state, storage, users)
    if node is None:
        return
    apart = [user for user in users if user.node.id != node.id]
    nodes = ", ".join(sorted({user.node.shown_name for user in apart}))
    services = dict(sorted((user.service.spec.name, user.service.spec.replicas) for user in apart))
    text = (
        f"{storage} is split: tasks of {', '.join(services)} on {nodes} do not see what"
        f" it has on {node.shown_name}"
    )
    if all(user.use.is_binding for user in apart):
        remedy = f"run `{_gathering(state, storage, node, services)}`"
    else:
        remedy = "run one replica, or use an ordinary named volume"
    if storage.kind == "path":
        remedy += "; if that is intended, add x-stack: {same_on_all_nodes: true} to the mounts"
    if storage.kind != "temporary":
        remedy += f"; what was written on {nodes} stays there, and is not merged"
    found = finding("warning", "volumes.split", node, text, remedy)
    yield found.about(services=services, key=str(storage))


def _beside_volume(state: ClusterState, path: Storage, user: _User) -> Iterator[Finding]:
    """Yield a finding if a project's path has data both in a bind mount and in a volume."""
    for node in state.nodes:
        for volume in node.volumes or ():
            relative = volume.labels.get(PATH_LABEL)
            if not relative or stack_of(volume.labels) != path.stack:
                continue
            is_same_place = (node.id, volume.directory) == (user.node.id, path.name)
            has_data = volume.content not in {"given", "empty"}
            if is_same_place or not has_data or not _stands_for(state, path, relative):
                continue
            if storage_map(state).group_of(Storage("volume", volume.name)).services:
                continue  # the compose file mounts both
            shown = shown_path(relative)
            text = (
                f"{shown} of stack {path.stack} has data in two places: service"
                f" {user.service.spec.name} runs on the directory {path.name}, but volume"
                f" {volume.name} on {node.shown_name} may be newer"
            )
            remedy = (
                f"in the project's directory, run `stack deploy --use-volume {quote(shown)}`"
                f" or `stack deploy --use-directory {quote(shown)}`"
            )
            found = finding("warning", "volumes.two-places", user.node, text, remedy)
            yield found.about(stack=path.stack, key=path.name)
            return


def _stands_for(state: ClusterState, path: Storage, relative: str) -> bool:
    """Whether a bind mount is the one that the project's path `relative` has become.

    A stack that was stored before format 4 has no record of that, so the path's end is compared.
    """
    records = state.cluster.project_paths.get(path.stack) if state.cluster else None
    if records is None:
        return path.name.endswith(f"/{relative}")
    binds = (record for record in records if record.kind == "bind" and not record.is_declared)
    return any(bind.directory == path.name and bind.path == relative for bind in binds)


def _node_with_data(state: ClusterState, storage: Storage, users: Sequence[_User]) -> Node | None:
    """Return the node whose copy of some storage is the real one; None if each may have its own."""
    if storage.kind == "volume":
        if not VolumePlaces(state, Timestamp(0)).nodes_with_data(storage.name):
            return None  # the engines know it as a network file system, or as scratch
        if home := homes_of(state).get(storage.name):
            return state.node(home.node_id)
    elif storage.kind == "path":
        if any(is_on_network(state, user.node.id, storage) for user in users):
            return None
        for recorded in homes_of_path(state, storage):
            return state.node(recorded.node_id)
    if len({user.service.id for user in users}) <= 1:
        return None
    bound = [user for user in users if user.use.is_binding]
    if storage.kind == "path":  # a path counts where it is written
        bound = [user for user in bound if user.use.is_written]
    # A task with further storage cannot simply follow, so the others come to it.
    storages = storage_map(state)
    bound.sort(key=lambda user: (-len(storages.needs_of(user.service)), user.service.spec.name))
    return bound[0].node if bound else None


def _gathering(state: ClusterState, storage: Storage, node: Node, services: dict[str, int]) -> str:
    """Return the commands that bring services, with their replicas, to the node of some storage."""
    there = quote(node.shown_name)
    homes = homes_of(state)
    volumes = storage_map(state).group_of(storage).volumes
    away = [name for name in volumes if name in homes and homes[name].node_id != node.id]
    stopped = " ".join(f"{name}=0" for name in services)
    started = " ".join(f"{name}={replicas}" for name, replicas in services.items())
    commands = [f"service scale {stopped}"]
    if storage.kind != "temporary":
        commands.append(f"volume use {quote(storage.name)} {there}")
    if away:  # moving one volume takes the others along
        commands.append(f"volume move {quote(away[0])} {there}")
    commands.append(f"service scale {started}")
    return " && ".join(f"stack {command}" for command in commands)
