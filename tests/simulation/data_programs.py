"""What programs write into the paths of the project of `data_simulation`, as real files.

A line that begins with `ROW` is a write that the program has acknowledged in production. The same
programs run in the cluster's containers, under Compose on a node, and on the laptop, whose lines
are of no value.
"""

import os
import posixpath
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

ROW = b"row "
LOCAL_ROW = b"local "

Files = Mapping[str, bytes]
"""The contents of files, by their relative paths."""

SOURCES: Mapping[str, tuple[str, ...]] = {
    "conf": ("conf/app.conf", "conf/sites/a.conf"),
    "src": ("src/main.py", "src/lib/parts.py"),
    "www": ("www/index.html",),
    "nginx.conf": ("nginx.conf",),
    "site.conf": ("site.conf",),
}
"""The paths whose files developers edit, with those that they have at first."""

_BINARY_HEADER = b"SQLite format 3\0\n"
_OF_DATABASES = ("app.db", "manifest", "incr.")  # how the names of files that belong together begin


class Writer:
    """Appends numbered lines to files, which get the simulation's time."""

    def __init__(self, line: bytes, now_ns: int) -> None:
        self.line = line
        self._now_ns = now_ns

    @property
    def word(self) -> str:
        """The line as a part of a file's name."""
        return self.line.decode().strip().replace(" ", "")

    def append(self, file: Path) -> None:
        self.put(file, self.line, mode="ab")

    def put(self, file: Path, content: bytes, *, mode: str = "wb") -> None:
        if not file.exists():
            self.make_directory(file.parent)
            file.touch()
            self.stamp(file.parent)
        with file.open(mode) as opened:
            opened.write(content)
        self.stamp(file)

    def remove(self, file: Path) -> None:
        file.unlink(missing_ok=True)
        self.stamp(file.parent)

    def make_directory(self, directory: Path) -> None:
        if not directory.is_dir():
            self.make_directory(directory.parent)
            directory.mkdir()
            self.stamp(directory)
            self.stamp(directory.parent)

    def stamp(self, path: Path) -> None:
        os.utime(path, ns=(self._now_ns, self._now_ns))


def _sqlite(writer: Writer, directory: Path) -> None:
    """Write to the log alone, as SQLite does between checkpoints."""
    if not (directory / "app.db").exists():
        writer.append(directory / "app.db")
    writer.append(directory / "app.db-wal")


def _redis(writer: Writer, directory: Path) -> None:
    """Append to the log that the manifest names."""
    manifest = directory / "appendonlydir/manifest"
    if not manifest.exists():
        writer.put(manifest, f"incr.{writer.word}".encode())
    writer.append(manifest.parent / manifest.read_text())


def _single_file(writer: Writer, file: Path) -> None:
    if not file.exists():
        writer.put(file, _BINARY_HEADER)
    writer.append(file)


def _uploads(writer: Writer, directory: Path) -> None:
    writer.append(directory / f"photo-{writer.word[-1]}")


PROGRAMS: Mapping[str, Callable[[Writer, Path], None]] = {
    "data": _sqlite,
    "state/db": _sqlite,
    "redis": _redis,
    "app.db": _single_file,
    "uploads": _uploads,
}
"""The paths that hold data, each with what makes one write to it."""

FILES = frozenset({"app.db", "nginx.conf", "site.conf"})
"""The paths that are single files."""

LATE_WRITES: Mapping[str, tuple[str, ...]] = {
    "conf": ("app.conf", "state.json", "sites/made.conf"),
    "src": ("cache/page", "app.log"),
    "nginx.conf": ("",),
}
"""The files that a program may write one day, in paths that it has only read so far."""


def rewrite_log(writer: Writer, path: str, directory: Path) -> None:
    """Let a database fold its log into new files, as it does from time to time."""
    if PROGRAMS[path] is _redis:
        manifest = directory / "appendonlydir/manifest"
        log = manifest.parent / manifest.read_text()
        writer.put(manifest, f"incr.{writer.word}b".encode())
        writer.put(manifest.parent / manifest.read_text(), log.read_bytes())
        writer.remove(log)
    elif PROGRAMS[path] is _sqlite:
        writer.put(directory / "app.db", (directory / "app.db-wal").read_bytes(), mode="ab")
        writer.remove(directory / "app.db-wal")


def row_of(number: int) -> bytes:
    """Return the line of an acknowledged write."""
    return ROW + f"{number}\n".encode()


def files_in(top: Path, path: str = ".") -> dict[str, bytes]:
    """Return the files at or below `top`, by their names if `top` were called `path`."""
    files = [top] if top.is_file() else sorted(one for one in top.rglob("*") if one.is_file())
    return {str(path / file.relative_to(top)): file.read_bytes() for file in files}


def rows_in(files: Files) -> frozenset[int]:
    """Return the numbers of the acknowledged writes in some files."""
    lines = (line for content in files.values() for line in content.splitlines())
    return frozenset(int(line.removeprefix(ROW)) for line in lines if line.startswith(ROW))


def overwritten(before: Files, after: Files) -> Iterator[str]:
    """Yield the files with acknowledged writes that somebody else has changed or removed."""
    return (name for name, was in before.items() if ROW in was and after.get(name) != was)


def foreign(before: Files, after: Files) -> Iterator[str]:
    """Yield the files of a database with acknowledged writes that somebody else has touched."""
    in_use = {posixpath.dirname(name) for name, was in before.items() if ROW in was}
    for name in sorted(before.keys() | after.keys()):
        directory, last = posixpath.split(name)
        is_part = directory in in_use and last.startswith(_OF_DATABASES)
        if is_part and before.get(name) != after.get(name):
            yield name
