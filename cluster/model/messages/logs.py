"""Log lines of containers, and the options that select them."""

from typing import Final, Literal

from cluster.model.ids import ServiceId, TaskId
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp

Stream = Literal[1, 2]

ALL_LINES: Final = -1


class LogOptions(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Options of a request for a task's log; `tail` is the number of newest lines, or `ALL_LINES`.

    With `has_details` lines include the attributes that the log driver has stored.
    """

    has_stdout: bool = True
    has_stderr: bool = True
    is_followed: bool = False
    since: Timestamp = Timestamp(0)
    tail: int = ALL_LINES
    has_details: bool = False


class LogLine(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """One line, or a part of a very long one, with its line ending if there is one.

    `details` have the engine's format: ``key=value`` separated by commas, URL-encoded.
    """

    task_id: TaskId
    stream: Stream
    timestamp: Timestamp
    data: bytes
    details: str = ""


class LogSelection(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The source of a log: all tasks of a stack or a service, or one task.

    If there are `chosen_services`, the other services of the stack are left out.
    """

    service_id: ServiceId = ServiceId("")
    task_id: TaskId = TaskId("")
    stack: str = ""
    chosen_services: frozenset[str] = frozenset()
