"""Warns when a change moves all replicas of a service to one node, away from some of their files.

Each node may have had its own volume for a path of the project. The files in the volumes of the
other nodes then vanish from the application. `storage_warnings` adds these warnings to its own.
"""

from collections.abc import Iterator
from shlex import quote
from typing import Final

from cluster.locality.homes import homes_of
from cluster.locality.left_volumes import is_left_on
from cluster.locality.storage import uses_of
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import is_of_path
from cluster.store.state import ClusterState
from stack.engine_api.wording import name_some

_NAMED: Final = 5  # how many nodes a warning names


def hidden_copies(state: ClusterState, service: Service, former: Service | None) -> Iterator[str]:
    """Yield a sentence for each path whose files on some nodes a changed service no longer sees."""
    if not service.spec.replicas:
        return
    bound = _bound_paths(former) if former is not None and former.spec.replicas else set()
    for name in sorted(_bound_paths(service) - bound):
        home = homes_of(state).get(name)
        nodes_with_data = [node.shown_name for node in state.nodes if _has_data(state, node, name)]
        others = sorted(one for one in nodes_with_data if home is None or one != home.node_name)
        if len(nodes_with_data) > 1 or (home is not None and others):
            where = home.node_name if home is not None else "one node"
            yield (
                f"all tasks of service {service.spec.name} now use volume {name} on {where}, and no"
                f" longer see the files in the volumes of that name on {name_some(others, _NAMED)}."
                f" These are kept: `docker volume inspect {quote(name)}` there shows where"
            )


def _bound_paths(service: Service) -> set[str]:
    """Return the volumes that stand for paths of the project, and keep the tasks on one node."""
    uses = (use for use in uses_of(service) if use.is_binding and is_of_path(use.mount))
    return {use.storage.name for use in uses}


def _has_data(state: ClusterState, node: Node, name: str) -> bool:
    """Whether containers may have written to a node's volume; a known old copy does not count."""
    assert state.cluster is not None
    home = homes_of(state).get(name)
    if is_left_on(state.cluster, name, node) or (home is not None and node.id in home.former_nodes):
        return False
    return any(one.name == name and one.content in ("", "written") for one in node.volumes or ())
