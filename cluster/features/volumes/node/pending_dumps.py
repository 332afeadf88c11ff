"""Keeps a database dump beside a volume until a service has restored the volume from it.

Transfers must know of such a dump: the volume is empty until then, and new data replaces the dump.
"""

from pathlib import Path

from cluster.engine.directory_trees import remove_tree
from cluster.errors import FailedPrecondition
from cluster.model.volume import DUMP_FILE, PENDING_DUMP


def staged_dump(staged: Path) -> Path:
    """Return where the dump of a received directory is until that becomes the volume's data."""
    return staged.with_name(f"{staged.name}.dump")


def place_dump(staged: Path) -> None:
    """Let the dump of a directory that has become the volume's data wait, and no earlier one."""
    remove_tree(staged.with_name(PENDING_DUMP))
    if staged_dump(staged).exists():
        staged_dump(staged).rename(staged.with_name(PENDING_DUMP))


def check_restored(root: Path, name: str) -> None:
    """Refuse to transfer a volume whose data is still in a dump.

    Raises:
        FailedPrecondition: it is.
    """
    if (root.with_name(PENDING_DUMP) / DUMP_FILE).exists():
        raise FailedPrecondition(
            f"volume {name} is still to be restored from a dump: start its service there first"
        )
