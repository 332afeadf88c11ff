"""Keeps a database dump beside a volume until a service has restored the volume from it.

Transfers must know of such a dump: the volume is empty until then, and new data replaces the dump.
"""

from pathlib import Path

from cluster.engine.directory_trees import remove_tree
from cluster.errors import FailedPrecondition
from cluster.model.volumes.volume import DUMP_FILE
from stack.engine_api.volume_markers import DUMP_SUFFIX, PENDING_DUMP


def staged_dump(staged: Path) -> Path:
    """Return where a received dump is kept while the directory `staged` is not in use yet."""
    return staged.with_name(staged.name + DUMP_SUFFIX)


def place_dump(staged: Path) -> None:
    """Make the dump that came with `staged`, if any, the pending one; remove an earlier dump."""
    remove_tree(staged.with_name(PENDING_DUMP))
    if staged_dump(staged).exists():
        staged_dump(staged).rename(staged.with_name(PENDING_DUMP))


def check_restored(root: Path, name: str) -> None:
    """Refuse to transfer a volume whose data is still in a dump.

    Raises:
        FailedPrecondition: the dump has not been restored yet.
    """
    if (root.with_name(PENDING_DUMP) / DUMP_FILE).exists():
        raise FailedPrecondition(
            f"volume {name} is still to be restored from a dump: start its service there first"
        )
