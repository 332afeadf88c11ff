"""Sets the owners in the volume of a project's path, so that the containers' users can use it.

`volume_fills` calls it before a container starts. A file that has an owner in the project keeps
that owner, as with a bind mount. The other files belong to root at first.
"""

import os
import posixpath
import stat
from collections.abc import Iterable, Iterator

from cluster.executor.fills.file_access import Owner
from cluster.executor.fills.fill_record import Record, lies_in
from cluster.executor.fills.volume_tree import VolumeTree, name_of, unless_gone


class VolumeOwners:
    """Sets the owners in one volume; `root` is the containers' root on the host."""

    def __init__(self, tree: VolumeTree, record: Record, root: Owner, engine_uid: int) -> None:
        """Note in `record` who has been given access; the engine creates files as `engine_uid`."""
        self._tree = tree
        self._record = record
        self._root = root
        self._roots = {0, engine_uid}

    def give_private(self, path: str, user: Owner) -> None:
        """Give a private mounted path to a user, if root or the deploying user still owns it."""
        last = self._record.files.get(path)
        if last is None or not last.access.goes_to_user or user.uid in self._roots:
            return
        deployer = (last.access.owner or Owner()).on_host(self._root)
        for name, status in self._open_each([path]):
            if status.st_uid == deployer.uid or status.st_uid in self._roots:
                os.chown(name, *user)

    def admit_writer(self, path: str, user: Owner) -> None:
        """Let a user write to what is at a mounted path, "" for all.

        The first user becomes the owner of all that root owns there. A second user gets access
        through the group of the project's files. That happens once for each user and path, so
        containers may choose other owners afterwards.
        """
        if not user.uid or (user.uid, path) in self._record.users:
            return
        with self._tree.opened(path) as mounted:
            owner = os.fstat(mounted).st_uid
        if owner in self._roots and owner != user.uid:
            self._hand_over(path, user)
        elif user.uid not in self._roots:
            self._share(path, user)
        self._record.users.add((user.uid, path))

    def _hand_over(self, path: str, user: Owner) -> None:
        """Give away what root has below a path; the path itself last, in case of a crash."""
        waiting = [path]
        while waiting:
            one = waiting.pop()
            waiting += (posixpath.join(one, name) for name, _ in self._tree.names(one))
            if one != path:
                self._take_from_root(one, user)
        self._take_from_root(path, user)

    def _take_from_root(self, path: str, user: Owner) -> None:
        if self._keeps_owner(path):
            return
        for name, status in self._open_each([path]):
            if status.st_uid in self._roots:
                os.chown(name, *user)

    def _share(self, path: str, user: Owner) -> None:
        """Let a further user write to the delivered files at a path, as owner, group or other."""
        paths = {path, *(one for one in self._record.files if lies_in(one, [path]))}
        for name, status in self._open_each(one for one in paths if not self._keeps_owner(one)):
            mode = stat.S_IMODE(status.st_mode) & ~(stat.S_ISUID | stat.S_ISGID)
            if status.st_uid in self._roots:
                os.chown(name, *user)
            elif status.st_uid == user.uid or not mode & stat.S_IROTH:
                continue  # PostgreSQL refuses a directory that others may use
            elif not mode & stat.S_IWGRP:
                os.chown(name, -1, user.gid)
                owner_bits_for_group = (mode & stat.S_IRWXU) >> 3
                os.chmod(name, mode | owner_bits_for_group)  # noqa: PTH101
            elif status.st_gid != user.gid and stat.S_ISDIR(status.st_mode):
                os.chmod(name, mode | stat.S_IRWXO)  # noqa: PTH101, S103 - a third user

    def _keeps_owner(self, path: str) -> bool:
        """Whether the project has said whose a path is: it is private, or another user's."""
        last = self._record.files.get(path)
        if last is None or last.access.owner is None:
            return False
        return last.access.is_private or not last.access.is_deployers

    def _open_each(self, paths: Iterable[str]) -> Iterator[tuple[str, os.stat_result]]:
        """Open each file or directory, and yield its name in ``/proc/self/fd`` with its status.

        A container cannot redirect that name with a link. Missing paths and links are skipped.
        """
        for path in paths:
            with unless_gone(), self._tree.opened(path) as one:
                yield name_of(one), os.fstat(one)
