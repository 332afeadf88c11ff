"""Records which files each task of the reverse proxy has, and finds those that are behind; pure.

`leader` keeps the record in memory. A new leader begins with an empty one, and sends all files.
"""

from typing import Final, NamedTuple

from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.proxy import is_incompatible, proxy_tasks
from cluster.store.state import ClusterState
from stack.engine_api.proxy import SERVICE

OVERDUE_NS: Final = 10 * SECOND_NS
"""Files arrive within a second, and a node that has failed counts as down well before this time."""


class _Sending(NamedTuple):
    """Files that have not arrived yet; `error` says why the last try has failed."""

    since: Timestamp
    error: str = ""


class Deliveries:
    """The deliveries of files, by the ID of the task."""

    def __init__(self) -> None:
        self._revisions: dict[str, int] = {}  # of the store, from which the files were computed
        self._sending: dict[str, _Sending] = {}

    def begin(self, task_id: str, now: Timestamp) -> None:
        """Record that files are being sent; a repeated try keeps the time of the first."""
        self._sending.setdefault(task_id, _Sending(now))

    def fail(self, task_id: str, now: Timestamp, error: str) -> None:
        """Record why files have not arrived."""
        sending = self._sending.get(task_id, _Sending(now))
        self._sending[task_id] = sending._replace(error=error)

    def confirm(self, task_id: str, revision: int) -> None:
        """Record that a task has the files of a revision of the store."""
        self._revisions[task_id] = revision
        self._sending.pop(task_id, None)

    def forget(self, task_id: str) -> None:
        """Drop the record of a task."""
        self._revisions.pop(task_id, None)
        self._sending.pop(task_id, None)

    def behind(self, state: ClusterState, revision: int) -> list[Task]:
        """Return the running replicas that do not have the files of a revision or a later one."""
        running = running_replicas(state)
        return [task for task in running if self._revisions.get(task.id, 0) < revision]

    def error_of(self, task_id: str) -> str:
        """Return why a task's files have not arrived; "" unless a try has failed."""
        sending = self._sending.get(task_id)
        return "" if sending is None else sending.error

    def findings(self, state: ClusterState, now: Timestamp) -> list[Finding]:
        """Return an error for each running replica whose files are overdue."""
        found = []
        for task in running_replicas(state):
            sending = self._sending.get(task.id)
            if sending is None or now - sending.since < OVERDUE_NS:
                continue
            cause = sending.error or "its node does not respond"
            text = f"the reverse proxy serves outdated domains, passwords or certificates: {cause}"
            remedy = f"replace its replicas with 'stack service update --force {SERVICE}'"
            node = state.node(task.node_id)
            found.append(finding("error", "services.proxy-files", node, text, remedy))
        return found


def running_replicas(state: ClusterState) -> list[Task]:
    """Return the proxy's tasks that get connections, or will as soon as they are healthy again.

    Incompatible ones are left out: the leader sends them nothing, so nobody must wait for that.
    """
    tasks = (task for task in proxy_tasks(state) if not is_incompatible(task.spec))
    return [task for task in tasks if task.is_wanted and task.status.state is TaskState.RUNNING]


def lost_nodes(state: ClusterState) -> list[str]:
    """Return the names of the nodes that are down, and whose replica may still be running."""
    running = (task for task in proxy_tasks(state) if task.status.state is TaskState.RUNNING)
    nodes = (state.node(task.node_id) for task in running)
    return sorted({one.shown_name for one in nodes if one and one.status.state == "down"})
