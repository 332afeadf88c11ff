"""Finds the links that `stack.project_files.disk` must not follow.

A container can make a link to any file of its host. The link dangles in the container, but the
client would read the file and send it. So a link never leads out of a directory to which containers
write, unless the project's repository has that very link.

A `place` is an absolute path whose directory has no links.
"""

import functools
import posixpath
import stat
from collections.abc import Callable, Collection, Iterator
from typing import Final

from stack.engine_api.host_paths import is_within
from stack.project_files.file_system import FileSystem
from stack.project_files.tracked import Tracked
from stack.project_files.use_index import upwards

_MOST_LINKS: Final = 40  # as in Linux


class Links:
    """Judges links for the project in the real path `directory`, whose checkout is `repository`."""

    def __init__(
        self,
        files: FileSystem,
        written: Collection[str],
        directory: str,
        repository: str,
        tracked_at: Callable[[str], Tracked],
    ) -> None:
        self._files = files
        self._written = written
        self._directory = directory
        self._repository = repository
        self._tracked_at = tracked_at

    def untrusted(self, path: str, surroundings: str = "") -> str:
        """Return the first link on the way to a path that must not be followed; "" for none.

        In the `surroundings` of the project, every directory counts as written. They belong to
        other projects, of which the cluster may know nothing or tell a deploy token nothing.
        """
        for link in self._links_to(path):
            parent = posixpath.dirname(link)
            around = [one for one in upwards(parent) if one in self._real_written]
            is_beside = not is_within(link, self._directory)
            if is_beside and surroundings and is_within(parent, surroundings):
                around.append(parent)
            target = self._files.realpath(link)
            left = [one for one in around if not is_within(target, one)]
            if left and not self._is_committed(link, left):
                return link
        return ""

    @functools.cached_property
    def _real_written(self) -> set[str]:
        return {self._files.realpath(path) for path in self._written if "\0" not in path}

    def _links_to(self, path: str) -> Iterator[str]:
        """Yield the place of each link that the kernel would follow to open a path."""
        place = "/"
        names = path.split("/")
        followed = 0
        while names:
            place = posixpath.normpath(posixpath.join(place, names.pop(0)))
            try:
                if not stat.S_ISLNK(self._files.lstat(place).st_mode):
                    continue
                target = self._files.readlink(place)
            except OSError, ValueError:
                continue  # `realpath` goes on too, and ".." may follow
            yield place
            followed += 1
            if followed > _MOST_LINKS:
                return
            names[:0] = target.split("/")
            place = "/" if target.startswith("/") else posixpath.dirname(place)

    def _is_committed(self, link: str, written: Collection[str]) -> bool:
        """Whether git has a link as it is, in an index outside these written directories."""
        if not self._repository or any(is_within(self._repository, one) for one in written):
            return False
        return self._tracked_at(self._repository).has_link(link, self._files.readlink(link))
