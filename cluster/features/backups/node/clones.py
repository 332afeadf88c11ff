"""Makes a private clone of a backup of a volume, to which a container may write.

Backups on a node may share files by hard links, so none of them is ever used in place: a database
would write into all. A clone shares no file with its backup; on XFS and btrfs it shares the blocks.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.engine.directory_trees import ENVIRONMENT
from cluster.errors import FailedPrecondition
from cluster.features.volumes.node.child_process import DataProgram
from cluster.features.volumes.node.files import in_thread, room_at
from cluster.features.volumes.node.mirror import can_clone
from cluster.system import libc
from stack.engine_api.wording import format_size

_CP: Final = ("cp", "--archive", "--reflink=auto", "--no-target-directory", "--")
_SHOWN_ERROR_BYTES: Final = 300  # cp may complain about every file


async def check_room_for_clone(target: Path, measure: Callable[[], int]) -> None:
    """Check that a clone fits; `measure` returns its size, and may block.

    Raises:
        FailedPrecondition: it does not.
    """
    if not await in_thread(can_clone, target):
        needed = await in_thread(measure)
        room = await in_thread(room_at, target.parent)
        if needed > room:
            raise FailedPrecondition(
                f"a clone of the backup needs {format_size(needed)}, and the disk has room for"
                f" {format_size(room)}: free disk space"
            )


async def clone_tree(source: Path, target: Path) -> None:
    """Copy a directory that nobody changes to an empty or new one; links are copied as links.

    Raises:
        FailedPrecondition: it cannot be read; `target` may have a part of it.
        Unavailable: cp was killed.
    """
    with open(libc.memfd_create("messages"), "rb") as errors:  # noqa: PTH123, ASYNC230 - in memory
        command = (*_CP, str(source), str(target))
        async with DataProgram("cp", command, errors, env=ENVIRONMENT) as cp:
            status = await cp.wait()
        if status:
            messages = os.pread(errors.fileno(), _SHOWN_ERROR_BYTES, 0).decode(errors="replace")
            reason = " ".join(messages.split())
            raise FailedPrecondition(f"the backup cannot be cloned: {reason or status}")
