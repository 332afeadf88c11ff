"""Finds the entries of a volume that may differ from its mirror, for `mirror_entries` to copy.

A *mirror* is a local snapshot beside a volume (`mirror`). The first update of a transfer walks
through the whole volume, and a file whose *key* is known is not read (`mirror_memory`). Before that
walk, the kernel is asked to watch all directories (`file_events`). Later updates look only at the
entries with an event, and at the *busy* ones, which can change without: those that are open for
writing (`open_files`), or whose times may hide a write. Whatever leaves a doubt leads to another
walk through the whole volume.

Names are paths such as ``./a/b``, and an *entry* is the last part of one.
"""

import contextlib
import errno
import os
import stat
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Final
from zlib import crc32

from cluster.errors import FailedPrecondition
from cluster.features.volumes.node import files
from cluster.features.volumes.node.file_contents import opened
from cluster.features.volumes.node.file_events import Events, Watch
from cluster.features.volumes.node.mirror_entries import LARGE_BYTES, Entries, Original
from cluster.features.volumes.node.mirror_memory import KeySet, Memory
from cluster.features.volumes.node.open_files import OpenFiles, find_open_files
from cluster.model.units import SECOND_NS
from cluster.runtime.log import log
from stack.engine_api.volume_markers import RECORD_FILE

SEARCH_AGAIN_NS: Final = SECOND_NS
SEARCH_AGAIN_FILES: Final = 100
"""A search for open files is costly. Until so much time has passed, or so many files were opened,
the last one is used again, and those files count as open."""

_ENCODING: Final = sys.getfilesystemencoding()
_TOP: Final = b"."
_RECORD: Final = os.fsencode(RECORD_FILE)
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOATIME
_LINKS_OF_A_LEAF: Final = 2  # a directory with so many has no directory in it; btrfs always says 1
_GONE: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ESTALE})
_CHANGED_MEANWHILE: Final = (
    _GONE
    | {errno.EINVAL, errno.ENODATA, errno.ENXIO}
    | {errno.EACCES, errno.EAGAIN}  # a device, a file lease
    | {errno.EPERM, errno.EOPNOTSUPP}  # attributes of a file of another kind
)


class Trail:
    """What lets the updates of one transfer leave out the rest of the volume.

    Attributes:
        watch: None before the first update, and where the kernel cannot watch.
        is_refused: it cannot or need not, so it is not asked.
        recent_ns: that of the update which has searched for `open_files`.
        busy: the entries that the next update looks at in any case, by directory.
        links: the names of the files that have several, by inode.
        unplaced: the inodes of changed files of which the last update has not met all names.
    """

    def __init__(self, volume: str, *, is_refused: bool) -> None:
        self.volume = volume
        self.watch: Watch | None = None
        self.is_refused = is_refused
        self.open_files = OpenFiles(set(), set())
        self.recent_ns = 0
        self.busy = defaultdict[bytes, set[bytes]](set)
        self.links: dict[int, list[bytes]] = {}
        self.unplaced: set[int] = set()

    @property
    def is_lost(self) -> bool:
        """Whether the next update walks through the whole volume, and may spare later ones that."""
        return self.watch is not None and not self.watch.is_complete

    def drop(self) -> None:
        """Forget all, so that the next update walks through the whole volume."""
        if self.watch is not None:
            self.watch.close()
        self.watch = None
        self.busy.clear()
        self.links = {}
        self.unplaced = set()

    def end(self) -> None:
        """Forget all, and watch no more."""
        self.drop()
        self.is_refused = True


class Walk:
    """One update of a mirror.

    Attributes:
        is_settled: it has met only files and directories whose times can be trusted.
        has_found_changes: it has met one with a new key.
    """

    def __init__(
        self, volume: bytes, entries: Entries, memory: Memory, trail: Trail, record: bytes | None
    ) -> None:
        """Walk through the closed path `volume`; `record` is the path of the record beside it."""
        self.is_settled = True
        self.has_found_changes = False
        self._volume = volume + b"/"
        self._entries = entries
        self._memory = memory
        self._trail = trail
        self._record = record
        self._is_quiet = entries.manner.is_quiet
        self._recent_ns = entries.manner.recent_ns
        self._is_whole = False
        self._unchanged = memory.unchanged
        self._waiting: list[tuple[bytes, bool]] = []  # directories, and whether keys count in them
        self._links: dict[int, list[bytes]] = {}
        self._link_counts: dict[int, int] = {}  # of the files that must be met under all names
        self._met: set[int] = set()  # inodes; this and the next are empty in a whole walk
        self._done: set[bytes] = set()

    def run(self) -> None:
        """Make the mirror equal to the volume, and leave the trail for the next update."""
        if not self._follow_trail():
            self._walk_whole()

    # -- which entries are looked at ---------------------------------------------------------

    def _walk_whole(self) -> None:
        trail = self._trail
        trail.drop()
        if not self._is_quiet:
            self._watch_trees([_TOP])
            self._search_open_files()
        self._is_whole = True
        self._unchanged = KeySet()
        self._waiting.append((_TOP, True))
        self._walk_waiting()
        self._memory.unchanged = self._unchanged
        self._memory.doubted = set()
        trail.links = self._links

    def _follow_trail(self) -> bool:
        """Look only at what may have changed; return False if the whole volume must be walked."""
        trail = self._trail
        watch = trail.watch
        if watch is None:
            return False
        with opened(self._volume, _DIRECTORY) as top:
            events = watch.take(top)
        if not watch.is_complete:
            log.info("lost track of changes, looking at all files", volume=trail.volume)
            return False
        named = self._outermost(events)
        if not self._is_quiet:
            names = [_name(place, entry) for place in named for entry in named[place]]
            has_new_directories = self._watch_trees(names)
            if trail.watch is None:
                return False
            is_old = self._recent_ns - trail.recent_ns >= SEARCH_AGAIN_NS
            if has_new_directories or is_old or len(events.files) > SEARCH_AGAIN_FILES:
                self._search_open_files()
            else:  # a file that has changed since may be mapped by now
                self._recent_ns = trail.recent_ns
                trail.open_files.writable.update(events.files)
        for directory in sorted(named):
            self._update_some(directory, named[directory])
        self._walk_waiting()
        self._update_other_links()
        self._check_placed(watch, events)
        # A second look within a live update could upset the patches that the first one has noted.
        return not (trail.is_lost and self._is_quiet)

    def _search_open_files(self) -> None:
        self._trail.open_files = find_open_files()
        self._trail.recent_ns = self._recent_ns

    def _outermost(self, events: Events) -> dict[bytes, set[bytes]]:
        """Return the entries to look at, without those below an entry, which is walked whole."""
        named = events.entries
        for directory, entries in self._trail.busy.items():
            named[directory] |= entries
        self._trail.busy.clear()
        named[_TOP].add(_RECORD)  # nothing watches the record beside the volume

        def is_covered(directory: bytes) -> bool:
            parts = (name.rpartition(b"/") for name in _upwards(directory))
            return any(entry in named.get(parent, ()) for parent, _, entry in parts)

        return {name: entries for name, entries in named.items() if not is_covered(name)}

    def _watch_trees(self, waiting: list[bytes]) -> bool:
        """Have the kernel watch the directories at and below some names; return if there are any.

        A directory that comes later makes an event in a watched one. The search for open files must
        follow this, as a file that is opened in between would be missed otherwise.
        """
        trail = self._trail
        has_added = False
        while waiting and not trail.is_refused:
            self._entries.check_wanted()
            name = waiting.pop()
            try:
                with opened(self._volume + name, _DIRECTORY) as directory:
                    trail.watch = trail.watch or Watch(directory)
                    has_added = True
                    if trail.watch.add(directory, name).st_nlink != _LINKS_OF_A_LEAF:
                        waiting += (_name(name, entry) for entry in _subdirectories(directory))
            except OSError as error:
                if error.errno not in _GONE or trail.watch is None:
                    log.info("cannot follow changes", volume=trail.volume, error=str(error))
                    trail.end()
        return has_added

    def _update_other_links(self) -> None:
        """Look at the other names of the files that were met: an event names only one."""
        others = defaultdict[bytes, set[bytes]](set)
        for inode in self._link_counts:
            for name in self._trail.links.get(inode, ()):
                if name not in self._done and self._inode_of(name) == inode:
                    directory, _, entry = name.rpartition(b"/")
                    others[directory].add(entry)
        for directory, entries in others.items():
            self._update_some(directory, entries)
        self._walk_waiting()
        for inode, names in self._links.items():
            is_complete = inode in self._link_counts
            former = () if is_complete else self._trail.links.get(inode, ())
            self._trail.links[inode] = list({*former, *names})

    def _check_placed(self, watch: Watch, events: Events) -> None:
        """Give the trail up if a changed file has a name that was not met.

        That happens when an old file gets a second name. While containers run, the name may also be
        newer than the events, so the next update has another try.
        """
        unplaced = events.files.keys() - self._met
        for inode in unplaced:
            watch.repeat(events.files[inode])
        for inode, count in self._link_counts.items():
            if len(self._links[inode]) < count:
                unplaced.add(inode)
                self._keep_busy(self._links[inode][0])
        if unplaced:
            self.is_settled = False
            if self._is_quiet or not unplaced.isdisjoint(self._trail.unplaced):
                watch.is_complete = False
        self._trail.unplaced = unplaced

    # -- directories -------------------------------------------------------------------------

    def _walk_waiting(self) -> None:
        while self._waiting:
            name, is_trusted = self._waiting.pop()
            try:
                self._update_all(name, is_trusted=is_trusted and name not in self._memory.doubted)
            except OSError as error:
                self._raise_unless_concurrent_change(name, error)

    def _update_all(self, name: bytes, *, is_trusted: bool) -> None:
        """Update all entries of a directory, and let its subdirectories wait."""
        self._entries.check_wanted()
        with self._directory(name, is_trusted=is_trusted) as directory:
            if self._is_whole:
                self._note_identity(directory)
            if directory.is_known:
                self._update_entries(directory, self._listed(directory))
            else:
                present = KeySet()
                later = self._update_entries(directory, _noting(self._listed(directory), present))
                gone = [entry for entry in self._entries.listed(name) if hash(entry) not in present]
                self._replace(directory, gone, later)
        self._remember(name, directory.key, directory.status, is_known=directory.is_known)

    def _note_identity(self, directory: _Directory) -> None:
        """Doubt a directory that is another one than before, in case this walk does not end."""
        identity = hash((directory.salt, directory.status.st_ino))
        if directory.is_trusted and identity not in self._memory.unchanged:
            self._memory.doubted.add(directory.name)
            directory.is_trusted = False
        self._unchanged.add(identity)

    def _update_some(self, name: bytes, entries: set[bytes]) -> None:
        """Update some entries of a directory, and let the subdirectories among them wait."""
        self._entries.check_wanted()
        watch = self._trail.watch
        assert watch is not None
        try:
            is_trusted = self._memory.doubted.isdisjoint(_upwards(name))
            with self._directory(name, is_trusted=is_trusted) as directory:
                if watch.name_of(directory.status) != name:
                    self._memory.doubted.add(name)
                    raise FileNotFoundError(errno.ENOENT, "replaced meanwhile", name)
                gone = [entry for entry in entries if not self._exists(directory, entry)]
                later = self._update_entries(directory, entries.difference(gone))
                self._replace(directory, gone, later)
                if not directory.is_known:  # its key stays unknown, as it was not listed
                    self.has_found_changes = True
                    if directory.status.st_ctime_ns >= self._recent_ns:
                        self.is_settled = False
        except OSError as error:
            if error.errno not in _GONE:
                raise
            self.is_settled = False
            if self._is_quiet or name == _TOP:  # the host has moved it out of the volume
                watch.is_complete = False
            else:
                self._keep_busy(name)

    @contextlib.contextmanager
    def _directory(self, name: bytes, *, is_trusted: bool) -> Iterator[_Directory]:
        """Open a directory; afterwards, its copy gets the attributes that it lacks or has lost."""
        has_record = name == _TOP and self._record is not None
        with opened(self._volume + name, _DIRECTORY) as descriptor:
            directory = _Directory(name, descriptor, has_record=has_record, is_trusted=is_trusted)
            directory.is_known = is_trusted and directory.key in self._memory.unchanged
            edits = self._entries.edits
            try:
                yield directory
            finally:
                if not directory.is_known or edits != self._entries.edits:
                    self._entries.set_attributes(directory.original)

    def _listed(self, directory: _Directory) -> Iterator[bytes]:
        """Yield the entries of a directory one by one, as it may have millions."""
        with os.scandir(directory.descriptor) as found:
            for entry in found:
                yield entry.name.encode(_ENCODING, "surrogateescape")  # quicker than os.fsencode
        if directory.has_record:
            yield _RECORD

    def _replace(self, directory: _Directory, gone: list[bytes], later: list[Original]) -> None:
        """Remove entries, and copy the large new files, which may be those under another name."""
        names = [_name(directory.name, entry) for entry in gone]
        self._entries.follow_renames(names, later)
        for name in names:
            if self._entries.remove(name):
                self.has_found_changes = True
        for original in later:
            try:
                self._update_file(directory, original)
            except OSError as error:
                self._raise_unless_concurrent_change(original.name, error)

    # -- entries -----------------------------------------------------------------------------

    def _update_entries(self, directory: _Directory, entries: Iterable[bytes]) -> list[Original]:
        """Update entries of a directory, except for the large new files, which are returned."""
        later = []
        # This loop runs for every file of every volume every few minutes.
        descriptor = directory.descriptor
        salt = directory.salt
        skips_known = self._is_whole and directory.is_trusted
        pass_on = self._memory.unchanged.pass_on
        writable = self._trail.open_files.writable
        unchanged = self._unchanged
        for entry in entries:
            try:
                if entry == _RECORD:
                    status = os.lstat(self._source(directory, entry))
                else:
                    status = os.lstat(entry, dir_fd=descriptor)
                key = _key(salt, entry, status)
                is_plain = skips_known and status.st_nlink == 1 and status.st_ino not in writable
                if is_plain and pass_on(key, unchanged):
                    continue
                name = _name(directory.name, entry)
                original = Original(name, self._source(directory, entry), status, key)
                if stat.S_ISDIR(status.st_mode):
                    self._enter(directory, name)
                elif self._is_large_and_new(directory, original):
                    later.append(original)
                else:
                    self._update_file(directory, original)
            except OSError as error:
                self._raise_unless_concurrent_change(_name(directory.name, entry), error)
        return later

    def _enter(self, parent: _Directory, name: bytes) -> None:
        if not self._is_whole:
            self._memory.doubted.add(name)
        if not parent.is_known:
            self._entries.make_directory(name)
        self._waiting.append((name, parent.is_trusted))

    def _is_large_and_new(self, directory: _Directory, original: Original) -> bool:
        is_large = original.status.st_size >= LARGE_BYTES
        return is_large and not directory.is_known and self._entries.status(original.name) is None

    def _update_file(self, directory: _Directory, original: Original) -> None:
        """Update an entry that is no directory."""
        name, _, status, key = original
        if name in self._done:  # in this quiet update, before it gave up the trail
            return
        if not self._is_whole:
            self._done.add(name)
            self._met.add(status.st_ino)
        if files.is_left_out(status):
            self._entries.remove(name)
            return
        is_known = directory.is_trusted and key in self._memory.unchanged
        if status.st_nlink > 1 and status.st_ino in self._links:
            self._entries.link(name, self._links[status.st_ino][0])
        elif not is_known:
            self._entries.copy(original, is_mapped=status.st_ino in self._trail.open_files.mapped)
        if status.st_nlink > 1:
            self._links.setdefault(status.st_ino, []).append(name)
            if not self._is_whole and (not is_known or status.st_ino in self._trail.unplaced):
                self._link_counts[status.st_ino] = status.st_nlink
        self._remember(name, key, status, is_known=is_known)

    def _remember(self, name: bytes, key: int, status: os.stat_result, *, is_known: bool) -> None:
        """Note a file or directory as unchanged, unless its times may hide a write."""
        open_files = self._trail.open_files
        is_file = stat.S_ISREG(status.st_mode)
        is_mapped = is_file and status.st_ino in open_files.mapped
        is_unchanged = is_known or (status.st_ctime_ns < self._recent_ns and not is_mapped)
        if is_unchanged and (self._is_whole or not is_known):
            self._unchanged.add(key)
        if not is_known:
            self.has_found_changes = True
        if is_mapped or not is_unchanged:
            self.is_settled = False
        if is_file and (not is_unchanged or status.st_ino in open_files.writable):
            self._keep_busy(name)

    def _keep_busy(self, name: bytes) -> None:
        watch = self._trail.watch
        if watch is None:
            return
        directory, _, entry = name.rpartition(b"/")
        if directory:
            self._trail.busy[directory].add(entry)
        else:
            watch.is_complete = False

    def _raise_unless_concurrent_change(self, name: bytes, error: OSError) -> None:
        """Leave an entry to the next update if a running container may have caused its error."""
        self.is_settled = False
        if error.errno == errno.ENAMETOOLONG:
            raise FailedPrecondition(
                "a path in the volume is longer than 4,096 bytes: remove it, or save the volume"
                " with --no-mirror"
            )
        if self._is_quiet or error.errno not in _CHANGED_MEANWHILE:
            raise error
        self._keep_busy(name)

    def _source(self, directory: _Directory, entry: bytes) -> bytes:
        """Return the path of what the mirror is to have as an entry of a directory."""
        if self._record is not None and directory.has_record and entry == _RECORD:
            return self._record
        return directory.path + entry

    def _exists(self, directory: _Directory, entry: bytes) -> bool:
        return os.path.lexists(self._source(directory, entry))

    def _inode_of(self, name: bytes) -> int | None:
        with contextlib.suppress(OSError):
            return os.lstat(self._volume + name).st_ino
        return None


class _Directory:
    """An open directory of the volume.

    Attributes:
        is_trusted: known keys prove that its entries are unchanged.
        is_known: its own key proves that the mirror has its attributes and its entries' names.
    """

    def __init__(self, name: bytes, descriptor: int, *, has_record: bool, is_trusted: bool) -> None:
        self.name = name
        self.descriptor = descriptor
        self.has_record = has_record
        self.is_trusted = is_trusted
        self.is_known = False
        self.path = b"/proc/self/fd/%d/" % descriptor
        self.status = os.fstat(descriptor)  # before it is listed, so a later change has a new key
        self.salt = int.from_bytes(blake2b(name, digest_size=7).digest())
        self.key = _key(self.salt, b"/" if has_record else b"", self.status)

    @property
    def original(self) -> Original:
        return Original(self.name, self.path + b".", self.status, self.key)


def _key(salt: int, entry: bytes, status: os.stat_result) -> int:
    """Hash only numbers, whose hash is the same in the next process; `salt` is of the directory."""
    return hash(
        (salt, crc32(entry), status.st_ino, status.st_ctime_ns, status.st_mtime_ns, status.st_size)
    )


def _name(directory: bytes, entry: bytes) -> bytes:
    return directory + b"/" + entry


def _upwards(name: bytes) -> Iterator[bytes]:
    """Yield a name and those of the directories above it."""
    while name:
        yield name
        name = name.rpartition(b"/")[0]


def _subdirectories(directory: int) -> Iterator[bytes]:
    with os.scandir(directory) as found:
        for entry in found:
            if entry.is_dir(follow_symlinks=False):
                yield os.fsencode(entry.name)


def _noting(entries: Iterable[bytes], hashes: KeySet) -> Iterator[bytes]:
    for entry in entries:
        hashes.add(hash(entry))
        yield entry
