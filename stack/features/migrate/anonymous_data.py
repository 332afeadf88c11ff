"""Hands the data of Compose's anonymous volumes to the stack's volumes, and back, on the server.

A volume's directory is renamed, so nothing is copied and the data is in one place at every moment.
The other volume is then empty. No container may run with either of them.
"""

import contextlib
import tempfile
from collections.abc import Iterable
from pathlib import Path

from stack.console.command_context import print_warnings
from stack.engine.connection import Connection
from stack.engine_api.anonymous_volumes import anonymous_labels
from stack.errors import EngineError, NotFound
from stack.features.migrate.plan import AnonymousVolume
from stack.features.migrate.record import Record, sync_directory


def hand_over(engine: Connection, record: Record) -> None:
    """Move the data to the volumes of the stack's slots."""
    for volume in record.anonymous:
        old = directory_of(engine, volume.old)
        if old is not None and has_files(old):
            labels = anonymous_labels(record.project, volume.service, volume.slot, volume.target)
            _move(old, _ensure_volume(engine, volume.new, labels))


def take_back(engine: Connection, volumes: Iterable[AnonymousVolume]) -> None:
    """Move the data back to Compose's volumes. Files that these have got meanwhile are kept."""
    for volume in volumes:
        old = _ensure_volume(engine, volume.old, {})  # it may have been pruned
        new = directory_of(engine, volume.new)
        if new is not None and has_files(new):
            if has_files(old):
                aside = Path(tempfile.mkdtemp(prefix="replaced-", dir=old.parent))
                _move(old, aside)
                print_warnings([f"the files that {volume.target} had are kept in {aside}"])
            _move(new, old)
        old.mkdir(exist_ok=True)  # an interrupted move has left none


def remove_emptied(engine: Connection, volumes: Iterable[AnonymousVolume]) -> None:
    """Remove Compose's volumes, except those with files."""
    for volume in volumes:
        old = directory_of(engine, volume.old)
        if old is not None and not has_files(old):
            with contextlib.suppress(EngineError):  # another container has it
                engine.request("DELETE", f"/volumes/{volume.old}")


def directory_of(engine: Connection, volume: str) -> Path | None:
    """Return the directory with the files of a volume; None if the engine has no such volume."""
    try:
        return Path(engine.request("GET", f"/volumes/{volume}")["Mountpoint"])
    except NotFound:
        return None


def has_files(directory: Path) -> bool:
    """Whether a directory exists and is not empty."""
    return directory.is_dir() and any(directory.iterdir())


def _ensure_volume(engine: Connection, name: str, labels: dict[str, str]) -> Path:
    """Create a volume unless it exists, and return the directory with its files."""
    body = {"Name": name, "Labels": labels}
    return Path(engine.request("POST", "/volumes/create", body=body)["Mountpoint"])


def _move(source: Path, target: Path) -> None:
    """Put a directory in the place of an empty one; the kernel refuses any other."""
    source.rename(target)
    source.mkdir()
    sync_directory(target.parent)
    sync_directory(source.parent)
