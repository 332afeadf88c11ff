"""Describes the container of a log. A node stores this record beside each log that it keeps."""

from typing import Final

import msgspec

from cluster.model.units import Timestamp

FORMAT: Final = 1
"""The format of kept logs. A node neither reads nor removes logs of a newer format."""


class LogRecord(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A container of a task, or of one of its `pre_start` steps.

    `created_at` and `deleted_until` are times of the leader, and the others are times of the node.
    """

    format: int
    container_id: str
    task_id: str = ""
    name: str = ""  # of the task
    service: str = ""
    service_id: str = ""
    stack: str = ""
    slot: int = 0
    step: int = 0  # from 1; 0 for the task's own container
    is_detached: bool = False  # it is that of ``stack run --detach``
    created_at: Timestamp = Timestamp(0)  # of the task; 0 if the node no longer knew the task
    started_at: Timestamp = Timestamp(0)  # 0 if it has not started
    ended_at: Timestamp = Timestamp(0)  # 0 while it runs
    exit_code: int | None = None
    reason: str = ""  # why it ended, beyond the exit code
    has_failed: bool = False
    is_first_failure: bool = False  # it does not merely repeat the failure of its predecessor
    kept_at: Timestamp = Timestamp(0)  # 0 while the container exists
    deleted_until: Timestamp = Timestamp(0)  # a user has deleted the lines up to this time
