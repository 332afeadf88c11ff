"""Computes the owner and the mode of a project's file on a node.

The same users get access as with a bind mount of the file. `project_files` uses this for the files
that are only read, and `fill_record` for those in volumes.
"""

import stat
from typing import Final, NamedTuple

from stack.engine_api.project_files import Entry

_FILE_BITS: Final = 0o777
_DIRECTORY_BITS: Final = 0o777 | stat.S_ISVTX | stat.S_ISGID
"""Files never get setuid or setgid, as any holder of a deploy token can send an archive."""


class Owner(NamedTuple):
    """A user and a group, by their numbers."""

    uid: int = 0
    gid: int = 0

    def on_host(self, root: Owner) -> Owner:
        """Return the host's numbers for those in a container whose root is `root` on the host."""
        return Owner(root.uid + self.uid, root.gid + self.gid)


class Access(NamedTuple):
    """The mode of a file, and its owner with the IDs that containers see.

    `owner` is None if access does not depend on it. `is_deployers` says that the owner is the user
    who ran the deployment.
    """

    mode: int = 0o644
    owner: Owner | None = None
    is_deployers: bool = False

    @property
    def is_private(self) -> bool:
        """Whether some users may not read it."""
        return not self.mode & stat.S_IROTH

    @property
    def goes_to_user(self) -> bool:
        """Whether a container that mounts exactly this path gets it for its user, as with a key."""
        return self.is_private and (self.owner is None or self.is_deployers)


def access_of(entry: Entry) -> Access:
    """Return the mode and owner of an entry.

    By default only the owner may write: MySQL ignores a configuration file that all may write.
    """
    is_directory = entry.kind == "directory"
    owner = Owner(*entry.owner) if entry.owner else None
    if entry.mode is not None:
        mode = entry.mode & (_DIRECTORY_BITS if is_directory else _FILE_BITS)
    else:
        mode = 0o755 if entry.is_executable or is_directory else 0o644
        if entry.is_private:
            mode &= stat.S_IRWXU
    return Access(mode, owner, entry.is_deployers)
