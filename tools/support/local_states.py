"""The saved state of an agent in a directory, encrypted as on a node."""

from pathlib import Path

from cluster.agent.local_state import LocalState
from cluster.ca.file_key import FileKey
from cluster.ca.node_lock import NodeLock


def file_key(directory: Path) -> FileKey:
    """The key in a directory; made if it is not there."""
    return FileKey(directory / "key", NodeLock(directory))


def local_state(directory: Path) -> LocalState:
    """The memory in a directory, as a new process finds it."""
    return LocalState(directory, file_key(directory))
