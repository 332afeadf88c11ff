"""Reads the names, sizes and modes of a server's files through its shell, for `server_disk`.

Only what the decision about the project's paths asks for is read, in few and limited answers. The
listing of a mounted directory ends just above the largest path that a deployment sends, so a
directory with millions of files is too large here as it is there. No file's content leaves the
server.
"""

import base64
import errno
import os
import posixpath
import re
import stat
import tempfile
import zlib
from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Final

from stack.engine_api.host_paths import is_within
from stack.engine_api.packs import MOST_PATH_ENTRIES
from stack.engine_api.project_files import Stored
from stack.errors import StackError
from stack.hosts.host import Host
from stack.project_files.content import WRITABLE
from stack.project_files.tracked import LIST_INDEX, WITHOUT_FETCHING, git_command
from stack.project_files.use_index import upwards

_MOST_LISTED: Final = MOST_PATH_ENTRIES + 1
_MOST_HASHED: Final = 20_000
"""The IDs of so many files fit into an answer."""

_MOST_PACKED_BYTES: Final = 3_000_000
"""In Base64, this is just below the output that a `Host` takes."""

_MOST_UNPACKED_BYTES: Final = 64 << 20
_MOST_LINKS: Final = 40  # as in Linux
_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS
_TYPES: Final = {"f": stat.S_IFREG, "d": stat.S_IFDIR, "l": stat.S_IFLNK}

# The scripts read and print fields that end with a null character. Files of a running project
# vanish at any time, so errors are passed over. A file has two fields: the second is for a link.
_STATUS: Final = r"%y %m %U %G %s %Ts %p\0%l\0"
_LOOK: Final = f"""xargs -0 sh -c 'find "$@" -maxdepth 0 -printf "$0"' '{_STATUS}'"""
_LIST: Final = 'xargs -0 find | head -z -n "$1"'
_RUN: Final = "xargs -0 env"
_HASH: Final = r"""xargs -0 env "$@" hash-object --no-filters -- | tr '\n' '\0'"""
_BINARY: Final = r"""xargs -0 sh -c 'for file; do
    [ "$(head -c "$0" "$file" | tr -cd "\000" | wc -c)" = 0 ] || printf "%s\0" "$file"
done' "$1" """
_PACKED: Final = """
for program in find xargs gzip; do has $program || fail "it has no $program: install that"; done
{{ {script}; }} 2>/dev/null | gzip -1 | head -c {most_bytes} | base64
"""


class ServerFileSystem:
    """Implements `stack.project_files.file_system.FileSystem`, and remembers all answers."""

    def __init__(self, host: Host, mounted: Collection[str]) -> None:
        """Look at the `mounted` paths. Each gets a listing of its own, if it needs one."""
        self._host = host
        self._statuses: dict[str, os.stat_result | None] = {}
        self._targets: dict[str, str] = {}  # of links
        self._names: dict[str, set[str]] = {}  # by directory
        self._listed: set[str] = set()
        self._repositories: dict[str, str] = {}  # by tracked file
        self._blobs: dict[str, str] = {}
        above = {one for path in mounted for one in upwards(path)}
        self._look_at([*above, *(posixpath.join(one, ".git") for one in above)])
        places = set(map(self.realpath, mounted))
        self._directories = {one for one in places if self._is(stat.S_IFDIR, one)}
        files = [one for one in places if self._is(stat.S_IFREG, one)]
        self._binary = set(self._ask(_BINARY, files, str(WRITABLE.size_bytes)))

    def stat(self, path: str, /) -> os.stat_result:
        """Return the status of a path, following links."""
        found = self.lstat(self.realpath(path))
        if stat.S_ISLNK(found.st_mode):
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
        return found

    def lstat(self, path: str, /) -> os.stat_result:
        """Return the type, mode, owner, size and time of change of a path."""
        self._look_at([path])
        found = self._statuses[path]
        if found is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return found

    def realpath(self, path: str, /) -> str:
        """Resolve the links in a path; a loop ends at one of its links."""
        place = "/"
        names = path.split("/")
        links = 0
        while names:
            place = posixpath.normpath(posixpath.join(place, names.pop(0)))
            self._look_at([place])
            if place in self._targets and links < _MOST_LINKS:
                links += 1
                target = self._targets[place]
                names[:0] = target.split("/")
                place = "/" if target.startswith("/") else posixpath.dirname(place)
        return place

    def readlink(self, place: str, /) -> str:
        """Return the target of a link that `lstat` has shown."""
        return self._targets[place]

    def names_in(self, place: str, /) -> Iterator[str]:
        """Return the names in a directory, as far as the listing has reached."""
        if not stat.S_ISDIR(self.lstat(place).st_mode):
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), place)
        tops = (one for one in upwards(place) if one in self._listed or one in self._directories)
        top = next(tops, place)
        if top not in self._listed:
            self._list(top)
        return iter(sorted(self._names.get(place, ())))

    def content(self, place: str, /) -> bytes:
        """Return as many bytes as a file has; they are binary if a mounted file is."""
        filler = b"\0" if self.is_binary(place) else b" "
        return filler * self.lstat(place).st_size

    def is_binary(self, place: str, /) -> bool:
        """Whether a file that is mounted by itself has a null character."""
        return place in self._binary

    def stored(self, _place: str, found: os.stat_result, /) -> Stored:
        """Return the size of a file, without a digest."""
        return Stored(b"", found.st_size)

    def index_of(self, repository: str, /) -> list[str]:
        """Ask the server's git, if it has one."""
        lines = self._ask(_RUN, [*_git(repository), *LIST_INDEX]) if repository else []
        for line in lines:
            self._repositories[posixpath.join(repository, line.partition("\t")[2])] = repository
        return lines

    def has_blob(self, place: str, blob: str, /) -> bool:
        """Have git hash a file, together with the other tracked files that have been listed."""
        if place not in self._blobs:
            repository = self._repositories[place]
            tracked = (one for one, top in self._repositories.items() if top == repository)
            new = (one for one in tracked if one not in self._blobs and self._is(stat.S_IFREG, one))
            files = list({place, *islice(new, _MOST_HASHED)})
            blobs = self._ask(_HASH, files, *_git(repository))
            if len(blobs) != len(files):
                raise StackError(
                    f"git cannot read all files of {repository}, which may have changed meanwhile:"
                    " run the command again"
                )
            self._blobs.update(zip(files, blobs, strict=True))
        return self._blobs[place] == blob

    def _is(self, file_type: int, place: str) -> bool:
        found = self._statuses.get(place)
        return found is not None and stat.S_IFMT(found.st_mode) == file_type

    def _look_at(self, paths: Iterable[str]) -> None:
        if new := [one for one in paths if one not in self._statuses]:
            self._statuses.update(dict.fromkeys(new))
            self._remember(self._ask(_LOOK, [one for one in new if "\0" not in one]))

    def _list(self, top: str) -> None:
        """List a directory with all below it, except repositories and other mounted paths."""
        self._listed.add(top)
        skipped = ["-name", ".git"]
        for inner in (one for one in self._directories if one != top and is_within(one, top)):
            skipped += ["-o", "-path", re.sub(r"[][*?\\]", r"\\\g<0>", inner)]
        words = [top, "-mindepth", "1", "-printf", _STATUS, "(", *skipped, ")", "-prune"]
        self._remember(self._ask(_LIST, words, str(2 * _MOST_LISTED)))
        # A deployment sends the tracked files even if they lie among too many others.
        tracked = islice((one for one in self._repositories if is_within(one, top)), _MOST_LISTED)
        unseen = (one for one in tracked if one not in self._statuses)
        self._look_at({one for place in unseen for one in upwards(place)})

    def _remember(self, fields: list[str]) -> None:
        for line, target in zip(fields[::2], fields[1::2], strict=False):  # the end may be cut off
            letter, bits, user, group, size, changed_s, place = line.split(" ", 6)
            mode = _TYPES.get(letter, stat.S_IFSOCK) | int(bits, 8)
            members = (mode, 0, 0, 0, int(user), int(group), int(size), 0, int(changed_s), 0)
            self._statuses[place] = os.stat_result(members, {"st_mtime_ns": int(changed_s) * 10**9})
            if target:
                self._targets[place] = target
            directory, name = posixpath.split(place)
            if name:
                self._names.setdefault(directory, set()).add(name)

    def _ask(self, script: str, fields: Collection[str], *values: str) -> list[str]:
        """Run a script with some fields as its input, and return the complete ones it prints."""
        if not fields:
            return []
        whole = _PACKED.format(script=script, most_bytes=_MOST_PACKED_BYTES)
        with tempfile.TemporaryDirectory() as directory:
            given = Path(directory, "fields")
            given.write_bytes(b"".join(os.fsencode(one) + b"\0" for one in fields))
            packed = base64.b64decode(self._host.run(whole, *values, data=given))
        printed = zlib.decompressobj(_GZIP_FORMAT).decompress(packed, _MOST_UNPACKED_BYTES)
        return os.fsdecode(printed).split("\0")[:-1]


def _git(repository: str) -> list[str]:
    """Return the arguments with which ``env`` runs git in a checkout."""
    variables = (f"{name}={value}" for name, value in WITHOUT_FETCHING.items())
    return [*variables, *git_command(repository)]
