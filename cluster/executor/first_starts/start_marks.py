"""Marks a directory while a container sets it up, for `start_watch`. All functions block.

A mark is an extended attribute of the directory, one for each service. Programs do not see it, and
it shares the fate of the data in removals, moves, backups and restores. A directory that takes no
attribute gets no mark.
"""

import contextlib
import hashlib
import os
from pathlib import Path
from typing import Final

import msgspec

from cluster.model.ids import ServiceId, TaskId
from cluster.model.tasks.host_names import short_service_name
from cluster.model.tasks.task import Task
from cluster.system.durable_files import open_directory
from stack.engine_api.volume_markers import FIRST_START_PREFIX

_DIGITS: Final = 8

_MAX_DIRECTORIES: Final = 100
"""A tree with more directories counts as data, so that no start waits for a long search."""


class StartMark(msgspec.Struct, frozen=True, kw_only=True):
    """Names the task that began on the empty directory, and the service that has warned of it."""

    task_id: TaskId
    spec_version: int
    warned_by: ServiceId | None = None
    force_update: int = 0  # of that service when it last warned; a user's restart raises it

    def is_accepted_by(self, task: Task) -> bool:
        """Whether a user has restarted the task's service since it warned."""
        return self.warned_by == task.service_id and task.spec.force_update > self.force_update


def read_mark(directory: Path, task: Task) -> StartMark | None:
    """Return the mark of a task's service, if the directory has a valid one."""
    try:
        return msgspec.json.decode(os.getxattr(directory, _attribute(task)), type=StartMark)
    except OSError, ValueError, RecursionError, msgspec.DecodeError:  # containers can write it
        return None


def write_mark(directory: Path, task: Task, mark: StartMark | None) -> None:
    """Store the mark of a task's service so that it survives a power cut; None removes it."""
    with contextlib.suppress(OSError), open_directory(directory) as descriptor:
        if mark is None:
            os.removexattr(descriptor, _attribute(task))
        else:
            os.setxattr(descriptor, _attribute(task), msgspec.json.encode(mark))
        os.fsync(descriptor)


def is_empty(directory: Path) -> bool:
    """Whether a directory has only other directories, and hidden files such as ``.gitkeep``."""
    found = [str(directory)]
    try:
        for path in found:
            with os.scandir(path) as entries:
                for entry in entries:
                    if entry.is_dir(follow_symlinks=False):
                        found.append(entry.path)
                    elif not entry.name.startswith("."):
                        return False
                    if len(found) > _MAX_DIRECTORIES:
                        return False
    except OSError:
        return False
    return True


def _attribute(task: Task) -> str:
    return (
        FIRST_START_PREFIX + hashlib.sha256(short_service_name(task).encode()).hexdigest()[:_DIGITS]
    )
