"""Groups the tasks of a service by slot: a replica, or a node for global services.

A slot outlives its tasks. At most one task of a slot is meant to run. The others are history, are
being shut down, or are being prepared to replace it.
"""

from collections import defaultdict
from collections.abc import Iterable

from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState, Writer, may_move
from cluster.model.units import Timestamp
from cluster.store.change import ChangePlan, StoredObject

SlotKey = int | NodeId
"""A slot number (from 1 for replicated services, from 0 for jobs), or the node of a global one."""

TASK_WRITES = frozenset({"Task.desired_state", "Task.status"})
"""What `with_desired_state` changes."""


class Slot:
    """The tasks of one slot while a plan is made; collects the changes.

    `tasks` are in the order of their creation, without those in `removing`, which are to be
    deleted.
    """

    def __init__(self, key: SlotKey, tasks: Iterable[Task]) -> None:
        """Take stored tasks, which must all be of this slot."""
        self.key = key
        ordered = sorted(tasks, key=_age)
        self.tasks = [t for t in ordered if t.desired_state < TaskState.REMOVE]
        self.removing = [t for t in ordered if t.desired_state >= TaskState.REMOVE]
        self.stored = tuple(self.tasks)
        self._changed: set[str] = set()
        self._created: set[str] = set()

    @property
    def latest(self) -> Task | None:
        """The task that was created last, whatever its state."""
        return self.tasks[-1] if self.tasks else None

    @property
    def active(self) -> list[Task]:
        """The tasks that are wanted and have not ended, oldest first."""
        return [t for t in self.tasks if t.is_active]

    @property
    def running(self) -> Task | None:
        """The first wanted task that runs."""
        return next((t for t in self.active if t.status.state is TaskState.RUNNING), None)

    @property
    def created(self) -> list[Task]:
        """The tasks added to the plan."""
        return [t for t in self.tasks if t.id in self._created]

    @property
    def updated(self) -> list[Task]:
        """The stored tasks that the plan changes."""
        return [t for t in (*self.tasks, *self.removing) if t.id in self._changed - self._created]

    def add(self, task: Task) -> None:
        """Add a new task, which becomes the latest."""
        self.tasks.append(task)
        self._created.add(task.id)

    def set_desired(self, task: Task, desired_state: TaskState, now: Timestamp) -> None:
        """Set a task's desired state, unless that would set it back."""
        if task.desired_state >= desired_state:
            return
        changed = with_desired_state(task, desired_state, now)
        where = self.tasks.index(task)
        if desired_state is TaskState.REMOVE:
            del self.tasks[where]
            self.removing.append(changed)
        else:
            self.tasks[where] = changed
        self._changed.add(task.id)

    def has_changed(self, task: Task) -> bool:
        """Whether the plan changes the task."""
        return task.id in self._changed

    def set_all_desired(self, desired_state: TaskState, now: Timestamp) -> None:
        """Set the desired state of all tasks, as `set_desired` does."""
        for task in tuple(self.tasks):
            self.set_desired(task, desired_state, now)


def group(tasks: Iterable[Task]) -> dict[SlotKey, Slot]:
    """Group a service's tasks by slot, in the order of slots."""
    by_key: defaultdict[SlotKey, list[Task]] = defaultdict(list)
    for task in tasks:
        by_key[task.place].append(task)
    order = sorted(by_key, key=lambda key: (isinstance(key, int), key))
    return {key: Slot(key, by_key[key]) for key in order}


def plan_of(
    slots: Iterable[Slot], wake_times: Iterable[Timestamp], now: Timestamp, *others: StoredObject
) -> ChangePlan:
    """Return the changes of slots and other objects as a plan, with the next time after `now`."""
    slots = tuple(slots)
    return ChangePlan(
        create=tuple(task for slot in slots for task in slot.created),
        update=(*(task for slot in slots for task in slot.updated), *others),
        wake_at=min((wake for wake in wake_times if wake > now), default=None),
    )


def with_desired_state(task: Task, desired_state: TaskState, now: Timestamp) -> Task:
    """Return the task with another desired state.

    A task that is no longer wanted and has no node yet is also marked as shut down, as no node will
    report on it.
    """
    changed = replace(task, desired_state=desired_state)
    state = task.status.state
    if changed.is_wanted or state >= TaskState.ASSIGNED:
        return changed
    assert may_move(Writer.ORCHESTRATOR, state, TaskState.SHUTDOWN)
    # Only the text of its error goes, as its reason may have to explain a failed deployment.
    status = replace(
        task.status, state=TaskState.SHUTDOWN, timestamp=now, message="shutdown", error=""
    )
    return replace(changed, status=status)


def _age(task: Task) -> tuple[Timestamp, bool, str]:
    # of two tasks created in one transaction the active one is the later
    return (task.meta.created_at, task.is_active, task.id)
