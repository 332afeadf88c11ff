"""Remembers what clients that watch the whole cluster have seen, to send them only what changed.

A state is an immutable value that shares its memory with the next one, so keeping the one that a
client has seen costs only what has changed since. Objects that are the same Python object have not
changed. `routes.changes` answers such clients.
"""

import secrets
from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.model.ids import ServiceId
from cluster.model.tasks.task import Task
from cluster.store.state import ClusterState

_TAG_BYTES: Final = 8  # random, so that a tag from before a restart matches nothing

_KEPT: Final = 32
"""How many clients are remembered; one that is not gets everything again."""

_KEPT_S: Final = 300.0
"""How long a client is remembered. The state that it has seen keeps deleted objects in memory."""


class Seen(NamedTuple):
    """What a client has seen.

    `nodes` and `services` have the JSON by ID, since that JSON depends on more than the object: on
    which manager leads, and on how many tasks run.
    """

    state: ClusterState
    has_leader: bool
    nodes: Mapping[str, bytes]
    services: Mapping[str, bytes]
    troubled: frozenset[str] = frozenset()  # services with a problem, which time alone can change


NOTHING_SEEN: Final = Seen(ClusterState(), has_leader=False, nodes={}, services={})
"""For a client without a tag."""


class _Memory(NamedTuple):
    """What a caller has seen, and when."""

    caller: str
    seen: Seen
    at_s: float


class Viewers:
    """What each client has seen, by the tag that it got with it."""

    def __init__(self) -> None:
        self._seen: dict[str, _Memory] = {}  # the oldest first

    def remember(self, caller: str, seen: Seen, now_s: float) -> str:
        """Return a tag for what a caller has seen at this monotonic time."""
        for tag, memory in list(self._seen.items()):
            if len(self._seen) < _KEPT and now_s - memory.at_s < _KEPT_S:
                break
            del self._seen[tag]
        new = secrets.token_hex(_TAG_BYTES)
        self._seen[new] = _Memory(caller, seen, now_s)
        return new

    def recall(self, caller: str, tag: str) -> Seen | None:
        """Return what a caller saw with this tag, once; None if that is not known any more."""
        memory = self._seen.get(tag)
        if memory is None or memory.caller != caller:
            return None
        del self._seen[tag]
        return memory.seen


class TaskChanges(NamedTuple):
    """The tasks that differ between two states."""

    changed: list[Task]
    removed: list[Task]

    def services(self) -> set[ServiceId]:
        """Return the services whose counts of tasks may differ."""
        return {task.service_id for task in (*self.changed, *self.removed)}


def task_changes(before: ClusterState | None, now: ClusterState) -> TaskChanges:
    """Return what has changed since a state; all tasks if there is none."""
    if before is None:
        return TaskChanges(list(now.tasks), [])
    if before.tasks is now.tasks:
        return TaskChanges([], [])
    return TaskChanges(
        [task for task in now.tasks if before.tasks.get(task.id) is not task],
        [task for task in before.tasks if task.id not in now.tasks],
    )
