"""Requests for containers of tasks, which any manager passes on to the container's node.

`ACTIONS` has all that may be done with a container of another node, in the paths of the Docker
Engine API. The manager's API has a route for each, and the node accepts nothing else.
"""

from collections.abc import Mapping
from typing import Any, Final, Literal

from cluster.model.ids import ID_LENGTH, NodeId, id_from_int
from cluster.model.spec_struct import ObjectStruct

Reach = Literal["reads", "enters"]
"""Whether a request only shows a container, or gets into it or changes it."""

ACTIONS: Final[dict[tuple[str, str], Reach]] = {
    ("GET", "json"): "reads",
    ("GET", "top"): "reads",
    ("GET", "stats"): "reads",
    ("GET", "logs"): "reads",
    ("GET", "changes"): "reads",
    ("POST", "wait"): "reads",
    ("POST", "exec"): "enters",
    ("POST", "attach"): "enters",
    ("GET", "attach/ws"): "enters",
    ("POST", "resize"): "enters",
    ("HEAD", "archive"): "enters",
    ("GET", "archive"): "enters",
    ("PUT", "archive"): "enters",
    ("GET", "export"): "enters",
    ("POST", "start"): "enters",
    ("POST", "stop"): "enters",
    ("POST", "restart"): "enters",
    ("POST", "kill"): "enters",
    ("POST", "pause"): "enters",
    ("POST", "unpause"): "enters",
    ("POST", "port-forward"): "enters",  # not the engine's: the node connects to the port
}
"""Methods and paths below ``/containers/{id}/``."""

EXEC_ACTIONS: Final[dict[tuple[str, str], Reach]] = {
    ("POST", "start"): "enters",
    ("POST", "resize"): "enters",
    ("GET", "json"): "enters",
}
"""Methods and paths below ``/exec/{id}/``."""

_ENGINE_ID_DIGITS: Final = 64
_NODE_DIGITS: Final = 33  # hexadecimal, of 36**25


class ContainerRequest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request of the Docker Engine API for one container or, with `exec_id`, for a command in it.

    `action` is what follows the ID in the path. `version` is the API's version that the client
    uses, "" for the newest. `body` is the whole body, unless `has_stream`: then it follows in
    chunks. With `upgrade`, such as "tcp", the connection carries raw bytes after the response.
    """

    method: str
    action: str
    container_id: str = ""
    exec_id: str = ""
    query: str = ""
    version: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""
    has_stream: bool = False
    upgrade: str = ""

    def __repr__(self) -> str:
        """Leave out the body, which may have environment variables."""
        return f"ContainerRequest({self.method} {self.action} of {self.container_id})"


def is_privileged(command: Mapping[str, Any]) -> bool:
    """Whether a request for a command asks for privileges; the engine ignores the names' case."""
    return any(name.lower() == "privileged" and value for name, value in command.items())


def exec_id_on(node_id: NodeId, exec_id: str) -> str:
    """Return an ID from which every manager knows the node of a command.

    It is the engine's ID followed by the node's ID, and has only hexadecimal digits.
    """
    return f"{exec_id}{int(node_id, 36):0{_NODE_DIGITS}x}"


def split_exec_id(text: str) -> tuple[str, NodeId | None]:
    """Return the engine's ID of a command, and its node; None if `text` is an engine's own ID."""
    if len(text) != _ENGINE_ID_DIGITS + _NODE_DIGITS:
        return text, None
    try:
        number = int(text[_ENGINE_ID_DIGITS:], 16)
    except ValueError:
        return text, None
    if number >= 36**ID_LENGTH:
        return text, None
    return text[:_ENGINE_ID_DIGITS], NodeId(id_from_int(number))
