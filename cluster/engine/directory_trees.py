"""Exchanges, syncs and removes the directories with the files of the local engine's volumes.

All functions block. The executor and the transfers of volumes use them.
"""

import os
import subprocess
from pathlib import Path
from typing import Final

from cluster.errors import Unavailable
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor

ENVIRONMENT: Final = {"PATH": os.defpath, "LC_ALL": "C"}
"""Of the programs that work on volumes."""

_SHOWN_ERROR_BYTES: Final = 300  # rm may print a line for each file


def exchange(first: Path, second: Path) -> None:
    """Exchange two directories in one step.

    Raises:
        OSError: the file system cannot do it.
    """
    libc.exchange(first, second)


def write_out(directory: Path) -> None:
    """Write the file system of a directory to its disk.

    Raises:
        OSError: something could not be written.
    """
    with closing_descriptor(os.open(directory, os.O_RDONLY | os.O_DIRECTORY)) as descriptor:
        libc.syncfs(descriptor, directory)


def remove_tree(path: Path) -> None:
    """Remove a directory with everything in it, if it exists.

    Raises:
        Unavailable: something in it cannot be removed.
    """
    # not shutil.rmtree, which fails where containers have made a thousand directories in each other
    done = subprocess.run(
        ("rm", "-rf", "--", path), stderr=subprocess.PIPE, env=ENVIRONMENT, check=False
    )
    if done.returncode:
        reason = done.stderr[:_SHOWN_ERROR_BYTES].decode(errors="replace")
        raise Unavailable(f"cannot remove {path}: {reason}")
