"""Tells the owners and modes that someone has chosen from those that a checkout happens to have.

The owner and mode of the compose file show what the checkout's user and umask give to any file. An
`Entry`, which stands for a file in an archive, gets an owner or mode only if that differs in a way
that containers notice. So all usual checkouts give the same archive.
"""

import os
import posixpath
import stat
from typing import Final

import msgspec
from msgspec.structs import replace

from stack.engine_api.project_files import Entry, Origin

_OTHERS_READ: Final = stat.S_IRGRP | stat.S_IROTH
_BITS_OF_FILES: Final = 0o777
_BITS_OF_DIRECTORIES: Final = _BITS_OF_FILES | stat.S_ISGID | stat.S_ISVTX
_NAME_OF_VARIABLES: Final = ".env"


class Checkout(msgspec.Struct, frozen=True):
    """The owner and the mode that a file of the project has unless someone has changed them."""

    user: int
    group: int
    mode: int

    @property
    def is_strict(self) -> bool:
        """Whether the umask hides all files from others, so that a hidden one shows no intent."""
        return not self.mode & stat.S_IROTH

    def hides(self, place: str, found: os.stat_result, origin: Origin) -> bool:
        """Whether a file or directory is kept from others on purpose.

        In a strict checkout the mode alone does not tell. Then a file counts as hidden if it has
        another owner or git does not track it. Outside a repository it counts if its mode is
        stricter than the compose file's, or if it is named ``.env``.
        """
        if found.st_mode & stat.S_IROTH:
            return False
        if not self.is_strict or (found.st_uid, found.st_gid) != (self.user, self.group):
            return True
        if origin:
            return origin == "untracked"
        is_stricter = bool(self.mode & _OTHERS_READ & ~found.st_mode)
        return is_stricter or posixpath.basename(place) == _NAME_OF_VARIABLES

    def has_other_writers(self, found: os.stat_result) -> bool:
        """Whether a file or directory admits other writers than the rest of the checkout does."""
        is_for_group = found.st_gid != self.group and bool(found.st_mode & stat.S_IWGRP)
        is_for_all = bool(found.st_mode & stat.S_IWOTH & ~self.mode)
        return found.st_uid != self.user or is_for_group or is_for_all

    def with_access(self, entry: Entry, found: os.stat_result) -> Entry:
        """Return an entry with its mode, and usually with its owner.

        The owner is left out if it is the checkout's user and everybody may read and write.
        """
        is_file = entry.kind == "file"
        mode = found.st_mode & (_BITS_OF_FILES if is_file else _BITS_OF_DIRECTORIES)
        is_deployers = found.st_uid == self.user
        if is_deployers and mode & stat.S_IROTH and mode & stat.S_IWOTH:
            return replace(entry, mode=mode)
        return replace(
            entry,
            is_private=is_file and not mode & _OTHERS_READ,
            mode=mode,
            owner=(found.st_uid, found.st_gid),
            is_deployers=is_deployers,
        )
