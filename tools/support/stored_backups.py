"""Finds the small files of a stored backup in any format, for checks that read or damage them."""

import os
from pathlib import Path

from cluster.features.backups.node.stored_backup import StoredBackup


def stored_file(backup: Path, name: str) -> Path:
    """Return the file that has the content of a small file in the directory of a backup."""
    stored = StoredBackup(backup)
    if not stored.is_paged:
        return stored.tree / name
    for page, entry in stored.entries():
        if entry.name == os.fsencode(f"./{name}"):
            return Path(page.path_of(entry))
    raise FileNotFoundError(name)


def stored_names(backup: Path) -> set[str]:
    """Return all names in the directory of a backup, relative to the volume."""
    stored = StoredBackup(backup)
    if not stored.is_paged:
        return {str(path.relative_to(stored.tree)) for path in stored.tree.rglob("*")}
    names = (os.fsdecode(entry.name) for _, entry in stored.entries())
    return {name.removeprefix("./") for name in names if name != "."}


def stored_backups(volume: Path) -> list[Path]:
    """Return the directories of the complete backups in the directory of a volume's backups."""
    return [record.parent for record in volume.glob("[!.]*/copy.json")]
