"""Defines the archive in which files of a project's directory travel to the nodes.

An archive is the content of a secret. It has no times and no owners, so every checkout of a project
gives the same bytes. Services refer to it by a target below `TARGETS`, which is not mounted; the
settings `project_files` and `volume_fills` of `stack.engine_api.extensions` say what becomes of it.
No client can read it back, so its labels say which paths it holds, and in which versions.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal

import msgspec

ARCHIVE_LABEL: Final = "com.stackyard.project-files"
"""On a secret that holds an archive: a JSON list of the paths at its top, such as ``conf.d``."""

PATH_DIGESTS_LABEL: Final = "com.stackyard.path-digests"
"""On an archive: the start of a `content_digest` for each of its paths, separated by spaces."""

FEATURE: Final = "project files"
"""Nodes that list it in their description unpack archives; no others get such tasks."""

TARGETS: Final = "/.project-files/"
MOST_BYTES: Final = 8 << 20
"""The limit of an archive, and of all archives of a stack, which must fit into one request."""
MOST_ENTRIES: Final = 5000

_HEADER: Final = b"stackyard files 1\n"


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A file, directory or symbolic link; the `content` of a link is its target.

    `top` is the mounted path, relative to the project's directory, and `path` is relative to that:
    "" for the mounted file or directory itself. Only its owner may read what `is_private`.
    """

    top: str
    path: str
    kind: Literal["file", "directory", "link"]
    content: bytes = b""
    is_executable: bool = False
    is_private: bool = False

    def __repr__(self) -> str:
        """Hide the content, which may be a key."""
        return f"Entry({self.top!r}, {self.path!r}, {self.kind!r})"


def pack(entries: Iterable[Entry]) -> bytes:
    """Return the archive of some entries, in which a directory precedes what it contains."""
    return _HEADER + msgspec.msgpack.encode(sorted(entries, key=lambda one: (one.top, one.path)))


def unpack(archive: bytes) -> Sequence[Entry]:
    """Return the entries of an archive. Written in this order, none of them leaves its top.

    Raises:
        ValueError: it is no such archive; the message has none of its content.
    """
    if not archive.startswith(_HEADER):
        raise ValueError("it is no archive of project files that this release knows")
    try:
        rows = msgspec.msgpack.decode(archive[len(_HEADER) :], type=list[msgspec.Raw])
        if len(rows) > MOST_ENTRIES:
            raise ValueError(f"it has {len(rows)} files, and the limit is {MOST_ENTRIES}")
        entries = [msgspec.msgpack.decode(row, type=Entry) for row in rows]
    except (msgspec.DecodeError, RecursionError, UnicodeDecodeError):
        raise ValueError("the archive is damaged") from None
    for problem in _problems(entries):
        raise ValueError(problem)
    return entries


def archived_paths(labels: Mapping[str, str] | None) -> tuple[str, ...]:
    """Return the paths that a secret holds; none unless it is an archive."""
    try:
        return msgspec.json.decode((labels or {})[ARCHIVE_LABEL], type=tuple[str, ...])
    except (KeyError, msgspec.DecodeError):
        return ()


def path_versions(name: str, labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return for each path in the secret `name` a text that differs when its content does."""
    paths, digests = archived_paths(labels), (labels or {}).get(PATH_DIGESTS_LABEL, "").split()
    return dict.fromkeys(paths, name) | dict(zip(paths, digests, strict=False))


def shown_path(path: str) -> str:
    """Return a path of the project as a compose file writes it."""
    return path if path.partition("/")[0] in {".", ".."} else f"./{path}"


def _problems(entries: Iterable[Entry]) -> Iterator[str]:
    kinds: dict[tuple[str, str], str] = {}
    for number, one in enumerate(entries):
        parent, _, name = one.path.rpartition("/")
        if not one.path:
            is_placed = one.kind != "link"  # the engine would follow it on the host
        else:
            is_name = name not in {"", ".", ".."} and "\0" not in name and one.path[0] != "/"
            is_placed = is_name and kinds.get((one.top, parent)) == "directory"
        if not is_placed or (one.top, one.path) in kinds:
            yield f"entry {number} is repeated, or lies in no directory of the archive"
        if one.kind == "link" and (not one.content or b"\0" in one.content):
            yield f"entry {number} is a link without a valid target"
        kinds[one.top, one.path] = one.kind
