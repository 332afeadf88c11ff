"""Computes the owner and the mode of a project's file on a node.

The same users get access as with a bind mount of the file. `project_files` uses this for the files
that are only read, and `fill_record` for those in volumes.
"""

import stat
from typing import Final, NamedTuple

from stack.engine_api.project_files import Entry

_FILE_BITS: Final = 0o777
_DIRECTORY_BITS: Final = 0o777 | stat.S_ISVTX | stat.S_ISGID
"""An archive may come from any token, so no program runs with the rights of its owner."""


class Owner(NamedTuple):
    """A user and a group, by their numbers."""

    uid: int = 0
    gid: int = 0

    def on_host(self, root: "Owner") -> "Owner":
        """Return the host's numbers for those in a container whose root is `root` on the host."""
        return Owner(root.uid + self.uid, root.gid + self.gid)


class Access(NamedTuple):
    """The mode of a file, and its owner in the containers' numbers if access depends on that."""

    mode: int = 0o644
    owner: Owner | None = None
    is_deployers: bool = False

    @property
    def is_private(self) -> bool:
        """Whether some users may not read it."""
        return not self.mode & stat.S_IROTH

    @property
    def goes_to_user(self) -> bool:
        """Whether the user of a container that mounts this very path gets it, as for a key."""
        return self.is_private and (self.owner is None or self.is_deployers)


def access_of(entry: Entry) -> Access:
    """Return the access to an entry. As a rule others may not write, or MySQL would ignore it."""
    is_directory = entry.kind == "directory"
    owner = Owner(*entry.owner) if entry.owner else None
    if entry.mode is not None:
        mode = entry.mode & (_DIRECTORY_BITS if is_directory else _FILE_BITS)
    else:
        mode = 0o755 if entry.is_executable or is_directory else 0o644
        if entry.is_private:
            mode &= stat.S_IRWXU
    return Access(mode, owner, entry.is_deployers)
