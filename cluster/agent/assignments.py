"""Checks the order of the dispatcher's messages, and finds the tasks that each adds or changes.

`session` calls the check. `worker` applies the differences, removals too, to its runners.
"""

from collections.abc import Mapping

from cluster.errors import OutOfSequence
from cluster.model.ids import TaskId
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.rpc.messages import AssignmentsMessage


class Difference(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The changes of a message; `tasks` is the resulting set."""

    tasks: Mapping[TaskId, Task]
    started: tuple[Task, ...] = ()
    updated: tuple[Task, ...] = ()
    removed: tuple[TaskId, ...] = ()


def apply(current: Mapping[TaskId, Task], message: AssignmentsMessage) -> Difference:
    """Return the changes of `message` to the set `current`, in the order of the message."""
    named = {task.id: task for task in message.tasks}
    if message.is_complete:
        tasks = named
        removed = tuple(task_id for task_id in current if task_id not in named)
    else:
        dropped = set(message.removed)
        tasks = {key: task for key, task in {**current, **named}.items() if key not in dropped}
        removed = tuple(task_id for task_id in message.removed if task_id in current)
    return Difference(
        tasks=tasks,
        started=tuple(t for t in named.values() if t.id in tasks and t.id not in current),
        updated=tuple(
            t for t in named.values() if t.id in tasks and t.id in current and t != current[t.id]
        ),
        removed=removed,
    )


def expect_sequence(expected: int, message: AssignmentsMessage) -> int:
    """Check a message's sequence number and return the next one.

    Raises:
        OutOfSequence: a message was lost, or changes arrived before the complete set: the stream
            must be opened again.
    """
    if message.sequence != expected or (expected == 0 and not message.is_complete):
        raise OutOfSequence
    return expected + 1
