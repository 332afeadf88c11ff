"""Finds the object that a user names by its ID, its name or an ID prefix.

All functions raise `NotFound` if nothing matches, and `InvalidArgument` if several objects do.
"""

from collections.abc import Callable, Iterable

from cluster.commands.files import File, FileKind, files_of_kind
from cluster.errors import InvalidArgument, NotFound
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.network import Network
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.docker_phrases import AMBIGUOUS


def find_service(state: ClusterState, text: str) -> Service:
    """Return the service with this ID, name or ID prefix."""
    return _find(state.services, text, state.services.find("name", text.lower()), "service")


def find_network(state: ClusterState, text: str) -> Network:
    """Return the cluster network with this ID, name or ID prefix."""
    return _find(state.networks, text, state.networks.find("name", text.lower()), "network")


def find_file(state: ClusterState, kind: FileKind, text: str) -> File:
    """Return the secret or config with this ID, name or ID prefix."""
    table = files_of_kind(state, kind)
    found: File = _find(table, text, table.find("name", text.lower()), kind)
    return found


def find_node(state: ClusterState, text: str) -> Node:
    """Return the node with this ID, name, host name or ID prefix."""
    named = [n for n in state.nodes if text and text in {n.spec.name, n.hostname}]
    return _find(state.nodes, text, named, "node")


def find_task(state: ClusterState, text: str) -> Task:
    """Return the task with this ID, name or ID prefix."""
    # Tasks have no index by name: search all only for a text that cannot be an ID.
    # Only a one-off task can have a name without a dot or a hyphen.
    candidates = state.tasks if "." in text or "-" in text else state.tasks.find("one-off", "")
    named = [task for task in candidates if task.name == text]
    return _find(state.tasks, text, named, "task")


def find_task_or_attachment(state: ClusterState, text: str) -> Task | Attachment:
    """Return a task as `find_task` does, or the network attachment of a plain container."""
    try:
        return find_task(state, text)
    except NotFound:
        return _find(state.attachments, text, (), "task")


def find_each[O: (Node, Service, Task, Attachment, Network)](
    find: Callable[[ClusterState, str], O], state: ClusterState, texts: Iterable[str], place: str
) -> tuple[O, ...]:
    """Return the objects that a list names, each once.

    `find` is one of the functions above, and `place` the list's place in the request.

    Raises:
        NotFound: as `find`, with the place.
        InvalidArgument: as `find`, with the place.
    """
    found: dict[str, O] = {}
    for number, text in enumerate(texts):
        try:
            one = find(state, text)
        except (NotFound, InvalidArgument) as error:
            raise type(error)(f"{place}[{number}]: {error}") from None
        found[one.id] = one
    return tuple(found.values())


def _find[O: (Node, Service, Task, Attachment, Network)](
    table: Table[O], text: str, named: Iterable[O], kind: str
) -> O:
    if (exact := table.get(text)) is not None:
        return exact
    matches = list(named) or ([item for item in table if item.id.startswith(text)] if text else [])
    if not matches:
        raise NotFound(f"{kind} {text} not found").about(kind, text)
    if len(matches) > 1:
        error = InvalidArgument(f"{kind} {text} {AMBIGUOUS} ({len(matches)} matches found)")
        raise error.about(kind, text).naming_no_others()
    return matches[0]
