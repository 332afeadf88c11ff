"""Writes the files of an installation and removes them, but never files that others have changed.

The record says what was written, with the digests of the content.  A file that exists without being
recorded, or that was changed since, is left as it is.
"""

import contextlib
import hashlib
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import FailedPrecondition

RECORD: Final = Path("/etc/stackyard/install.json")


class HostFile(msgspec.Struct, frozen=True, kw_only=True):
    """A file for the host: a text, or a link to `target`."""

    path: Path
    text: str = ""
    target: Path | None = None

    @property
    def digest(self) -> str:
        """What `digest_of` returns once the file is written."""
        return _link_digest(self.target) if self.target else _text_digest(self.text.encode())


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What was installed: the version, the daemon's options, files and new directories.

    A file has two digests while it is being replaced.
    """

    version: str = ""
    options: Mapping[str, tuple[str, ...]] = {}
    files: Mapping[str, tuple[str, ...]] = {}
    directories: tuple[str, ...] = ()


class HostFiles:
    """The files of an installation."""

    def __init__(self, root: Path = Path("/")) -> None:
        """Read the record of the host whose files are below `root`.

        Raises:
            FailedPrecondition: it is damaged.
        """
        self._root = root
        self._path = self._below_root(RECORD)
        self.record = Record()
        with contextlib.suppress(FileNotFoundError):
            try:
                self.record = msgspec.json.decode(self._path.read_bytes(), type=Record)
            except msgspec.DecodeError as error:
                raise FailedPrecondition(
                    f"{self._path}: damaged ({error}): remove it, and the files that the next"
                    " 'stackd install' names"
                ) from error

    def foreign(self, wanted: Iterable[HostFile]) -> list[Path]:
        """Return the wanted paths that hold other content, which no installation has written."""
        return [file.path for file in wanted if self._is_foreign(file)]

    def write(self, wanted: Iterable[HostFile]) -> list[Path]:
        """Write what is missing or differs, and remove what the last installation had besides.

        Returns:
            The paths that were changed. Foreign files stay.
        """
        wanted = list(wanted)
        changed = []
        for file in wanted:
            if not self._is_foreign(file) and not self._is_there(file):
                self._write(file)
                changed.append(file.path)
        kept = {str(file.path) for file in wanted}
        return changed + self._remove(path for path in self.record.files if path not in kept)

    def remember(self, version: str, options: Mapping[str, tuple[str, ...]]) -> None:
        """Record the version and the daemon's options."""
        self._save(version=version, options=options)

    def remove(self) -> tuple[list[Path], list[Path]]:
        """Remove all files that were written, the record too.

        Returns:
            The paths that were removed, and those that stay because they were changed.
        """
        recorded = [Path(path) for path in self.record.files]
        removed = self._remove(self.record.files)
        kept = [path for path in recorded if self._digest(path) and path not in removed]
        self._path.unlink(missing_ok=True)
        for directory in reversed(self.record.directories):
            with contextlib.suppress(OSError):  # not empty
                self._below_root(Path(directory)).rmdir()
        self.record = Record()
        return removed, kept

    def _is_there(self, file: HostFile) -> bool:
        if file.target is not None:
            place = self._below_root(file.path)
            return place.exists() and place.resolve() == file.target.resolve()
        return self._digest(file.path) == file.digest

    def _is_foreign(self, file: HostFile) -> bool:
        found = self._digest(file.path)
        is_ours = found in self.record.files.get(str(file.path), ())
        return bool(found) and not is_ours and not self._is_there(file)

    def _write(self, file: HostFile) -> None:
        """Replace a file atomically.

        The record lists both the old and the new digest meanwhile, so that after a crash either
        content is recognized as ours.
        """
        path = self._below_root(file.path)
        name = str(file.path)
        self._make_directory(file.path.parent)
        known = tuple(digest for digest in self.record.files.get(name, ()) if digest != file.digest)
        self._record_digests(name, (*known, file.digest))
        fresh = path.with_name(f".{path.name}.new")
        fresh.unlink(missing_ok=True)
        if file.target is not None:
            fresh.symlink_to(file.target)
        else:
            fresh.write_bytes(file.text.encode())
            fresh.chmod(0o644)
        fresh.replace(path)
        self._record_digests(name, (file.digest,))

    def _remove(self, names: Iterable[str]) -> list[Path]:
        """Remove the files that are unchanged, and drop all `names` from the record."""
        removed = []
        for name in list(names):
            path = Path(name)
            if self._digest(path) in self.record.files[name]:
                self._below_root(path).unlink()
                removed.append(path)
            self._record_digests(name, ())
        return removed

    def _make_directory(self, directory: Path) -> None:
        missing = [
            one for one in (directory, *directory.parents) if not self._below_root(one).exists()
        ]
        for one in reversed(missing):
            self._below_root(one).mkdir()
            self._below_root(one).chmod(0o755)  # whatever the umask
            self._save(directories=(*self.record.directories, str(one)))

    def _record_digests(self, name: str, digests: tuple[str, ...]) -> None:
        files = {path: known for path, known in self.record.files.items() if path != name}
        if digests:
            files[name] = digests
        self._save(files=files)

    def _save(self, **changes: object) -> None:
        record = msgspec.structs.replace(self.record, **changes)
        if not self._path.parent.exists():
            self._path.parent.mkdir(parents=True)
            self._path.parent.chmod(0o755)
            directories = (*record.directories, str(RECORD.parent))
            record = msgspec.structs.replace(record, directories=directories)
        fresh = self._path.with_suffix(".new")
        fresh.write_bytes(msgspec.json.format(msgspec.json.encode(record)))
        fresh.chmod(0o644)
        fresh.replace(self._path)
        self.record = record

    def _digest(self, path: Path) -> str:
        """Return what is at a path: "" for nothing, else a digest that no other file has."""
        place = self._below_root(path)
        if place.is_symlink():
            return _link_digest(place.readlink())
        if place.is_file():
            return _text_digest(place.read_bytes())
        return "other" if place.exists() else ""

    def _below_root(self, path: Path) -> Path:
        return self._root / path.relative_to("/")


def _link_digest(target: Path) -> str:
    return f"link to {target}"


def _text_digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"
