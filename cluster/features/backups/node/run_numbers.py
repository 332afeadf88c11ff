"""Keeps the number of a volume's last backup run on the volume's disk.

A disk that is put back to a snapshot has an earlier number, which `rules.generations` notices. The
file lies beside the data, so it is no change of the volume, and no container sees it. All functions
block, and `top` is the volume's directory.
"""

from pathlib import Path

from cluster.system.durable_files import replace_file
from stack.engine_api.volume_markers import LAST_RUN


def last_run(top: Path) -> int:
    """Return the number, 0 if there is none."""
    try:
        return int(top.with_name(LAST_RUN).read_text())
    except FileNotFoundError, ValueError:
        return 0


def note_run(top: Path, number: int) -> None:
    """Raise the number. It is on the disk afterwards, so a power failure does not lower it."""
    if number > last_run(top):
        replace_file(top.with_name(LAST_RUN), [str(number).encode()])
