"""Computes what a node must run, as a difference to what it was sent.

A task is sent again only when something changes that the node acts upon; its own status reports do
not count. A node has a secret, config or registry login only while one of its active tasks needs
it. After the first message only the tasks that have changed are looked at. Archives of project
files may be too large for one message together, so some of them follow in further ones.
"""

from bisect import bisect
from collections.abc import Callable, Iterable
from itertools import accumulate
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.dispatcher.task_checks import checks_of
from cluster.locality.host_names import naming_of
from cluster.locality.vanished import NEEDED_VOLUMES_LABEL, needed_volumes
from cluster.model.ids import ConfigId, NodeId, SecretId, ServiceId, TaskId
from cluster.model.images.registry_login import RegistryLogin
from cluster.model.meta import Meta
from cluster.model.networks.network_view import NodeView
from cluster.model.networks.network_view_change import ViewChange, difference
from cluster.model.services.secrets_configs import Secret
from cluster.model.stack import stack_of
from cluster.model.tasks.task import OneOff, Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.rpc.messages import AssignmentsMessage
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import KEEPS_LABEL
from stack.engine_api.previews import PREVIEW_LABEL
from stack.engine_api.project_files import ARCHIVE_LABEL

_ARCHIVE_BYTES: Final = 8 << 20  # a message takes archives until it has this much
_HISTORY_BYTES: Final = 16 << 20  # the first message has at most this much of replaced tasks
_NO_META = Meta()
_NO_STATUS = TaskStatus()


class Assignments:
    """What was sent to a node in one stream: its tasks from ASSIGNED on, ended ones included."""

    def __init__(self, node_id: NodeId) -> None:
        """Start a stream: nothing was sent."""
        self._node_id = node_id
        self._tasks: dict[TaskId, Task] = {}
        self._changed: set[TaskId] = set()
        self._secrets = _Needed(_secrets_of, ClusterState.secret, _is_same_file)
        self._configs = _Needed(_configs_of, ClusterState.config, _is_same_file)
        self._logins = _Needed(lambda task: (task.service_id,), _login, lambda a, b: a == b)
        self._unsent: dict[SecretId, Secret] = {}
        self._view: NodeView | None = None
        self._sequence = 0
        self.drained: frozenset[TaskId] = frozenset()  # those sent that still do not serve
        self.view_revision = 0  # of the view that was sent last, 0 if none was

    def note_change(self, task_id: TaskId, state: ClusterState) -> None:
        """Note that a task of the node, or its login or checks, have changed in `state`."""
        if task_id in self._tasks or task_id in state.tasks:
            self._changed.add(task_id)
        else:  # it came and went: nothing piles up for a node that does not read
            self._changed.discard(task_id)

    def next_message(
        self,
        state: ClusterState,
        view: NodeView | None = None,
        drained: frozenset[TaskId] = frozenset(),
        revision: int = 0,
    ) -> AssignmentsMessage | None:
        """Return the difference to what was sent, None if there is none.

        The first message is the complete set, even when it is empty.

        Args:
            state: the cluster's.
            view: what the node must know of the networks, without a revision; None for nothing yet.
            drained: tasks of the node that get no new connections.
            revision: of the state that the view was made from; identifies a new view.
        """
        is_complete = self._sequence == 0
        if is_complete:
            self._changed = _first_tasks(state.tasks_of_node(self._node_id))
        tasks, removed = self._take_task_changes(state)
        secrets, removed_secrets = self._secrets.changes(state)
        secrets = self._take_secrets_that_fit(secrets, removed_secrets)
        configs, removed_configs = self._configs.changes(state)
        logins, removed_logins = self._logins.changes(state)
        sent_view = self._view
        self._view = view
        sent_drained = self.drained
        self.drained = frozenset(
            task_id
            for task_id in drained
            if task_id in self._tasks and not self._tasks[task_id].is_serving
        )
        message = AssignmentsMessage(
            sequence=self._sequence,
            is_complete=is_complete,
            tasks=tasks,
            removed=removed,
            secrets=secrets,
            removed_secrets=removed_secrets,
            more_secrets=tuple(self._unsent),
            configs=configs,
            removed_configs=removed_configs,
            logins=logins,
            removed_logins=removed_logins,
            view=self._view_change(sent_view, view, revision),
            drained=tuple(sorted(self.drained - sent_drained)),
        )
        if not is_complete and message == AssignmentsMessage(sequence=self._sequence):
            return None
        self._sequence += 1
        return message

    def _take_secrets_that_fit(
        self, new: Iterable[Secret], removed: Iterable[SecretId]
    ) -> tuple[Secret, ...]:
        """Return the secrets for this message, and keep the other archives for the next."""
        self._unsent.update((secret.id, secret) for secret in new)
        for secret_id in removed:
            self._unsent.pop(secret_id, None)
        fitting = []
        archive_bytes = 0
        for secret in list(self._unsent.values()):
            is_archive = ARCHIVE_LABEL in (secret.spec.labels or ())
            if not is_archive or archive_bytes < _ARCHIVE_BYTES:
                fitting.append(self._unsent.pop(secret.id))
                if is_archive:
                    archive_bytes += len(secret.spec.data)
        return tuple(fitting)

    def _take_task_changes(
        self, state: ClusterState
    ) -> tuple[tuple[Task, ...], tuple[TaskId, ...]]:
        """Return the tasks to send and those to remove, and record them as sent."""
        tasks = []
        removed = []
        for task_id in sorted(self._changed):
            sent = self._tasks.pop(task_id, None)
            task = state.task(task_id)
            if task and task.node_id == self._node_id and task.status.state >= TaskState.ASSIGNED:
                task = _with_checks(state, task, sent)
                self._tasks[task_id] = task
                if _has_changed(sent, task):
                    tasks.append(_for_node(state, task))
            elif sent is not None:
                removed.append(task_id)
            for needed in (self._secrets, self._configs, self._logins):
                needed.count(sent, -1)
                needed.count(self._tasks.get(task_id), 1)
        self._changed.clear()
        return tuple(tasks), tuple(removed)

    def _view_change(
        self, sent: NodeView | None, wanted: NodeView | None, revision: int
    ) -> ViewChange | None:
        """Return the change of the view, if any, and advance `view_revision` for it."""
        if wanted is None or sent == wanted:
            return None
        self.view_revision = max(revision, self.view_revision + 1)
        return difference(sent, replace(wanted, revision=self.view_revision))


class _Needed[K: str, V]:
    """The secrets, configs or logins of a node, and how many of its active tasks need each."""

    def __init__(
        self,
        keys_of: Callable[[Task], Iterable[K]],
        find: Callable[[ClusterState, K], V | None],
        is_same: Callable[[V, V], bool],
    ) -> None:
        self._keys_of = keys_of
        self._find = find
        self._is_same = is_same
        self._users: dict[K, int] = {}
        self._sent: dict[K, V] = {}
        self._changed: set[K] = set()

    def count(self, task: Task | None, step: int) -> None:
        """Add a task to the users of what it needs, or with -1 take it away."""
        if task is not None and task.spec.container_spec is not None and _is_alive(task):
            for key in self._keys_of(task):
                self._changed.add(key)
                users = self._users.pop(key, 0) + step
                if users:
                    self._users[key] = users

    def changes(self, state: ClusterState) -> tuple[tuple[V, ...], tuple[K, ...]]:
        """Return what to send and what to remove, and record that as sent."""
        new = []
        removed = []
        for key in sorted(self._changed):
            sent = self._sent.pop(key, None)
            item = self._find(state, key) if key in self._users else None
            if item is not None:
                self._sent[key] = item
                if sent is None or not self._is_same(sent, item):
                    new.append(item)
            elif sent is not None:
                removed.append(key)
        self._changed.clear()
        return tuple(new), tuple(removed)


def _first_tasks(tasks: list[Task]) -> set[TaskId]:
    """Return the tasks of the first message; the largest of a bulky history are left out."""
    history = (task for task in tasks if task.status.state.is_terminal and not task.is_wanted)
    sizes = sorted((len(msgspec.msgpack.encode(task)), task.id) for task in history)
    fitting = bisect(list(accumulate(size for size, _ in sizes)), _HISTORY_BYTES)
    return {task.id for task in tasks} - {task_id for _, task_id in sizes[fitting:]}


def _with_checks(state: ClusterState, task: Task, sent: Task | None) -> Task:
    """Return a task with its checks; one that has ended is not sent again for their sake."""
    if task.status.state.is_terminal:
        checks = sent.checks if sent is not None else None
    else:
        checks = checks_of(state, task)
    return task if checks is None else replace(task, checks=checks)


def _for_node(state: ClusterState, task: Task) -> Task:
    """Return a task as its node gets it.

    A one-off task loses its login. A service that ``stack`` has deployed gets `KEEPS_LABEL`, with
    which the node keeps the host names of its replicas. A stop timeout is sent only together with
    the order to stop. `PREVIEW_LABEL` makes the node limit the containers of a preview, and
    `NEEDED_VOLUMES_LABEL` keeps it from making volumes that have vanished.
    """
    if task.one_off:  # nodes store tasks, which must not hold a login
        one_off = OneOff(is_sole_writer=task.one_off.is_sole_writer, name=task.one_off.name)
        task = replace(task, one_off=one_off)
    if task.stop_timeout is not None:
        task = replace(task, stop_timeout=task.valid_stop_timeout)
    if is_deployed_by_stack(state, task.service_name, task.service_labels):
        task = replace(task, service_labels={**task.service_labels, KEEPS_LABEL: "true"})
        task = replace(task, naming=naming_of(state, task))
    if needed := needed_volumes(state, task):
        labels = {**task.service_labels, NEEDED_VOLUMES_LABEL: " ".join(needed)}
        task = replace(task, service_labels=labels)
    if is_preview(state, stack_of(task.service_labels)):
        task = replace(task, service_labels={**task.service_labels, PREVIEW_LABEL: "true"})
    return task


def _secrets_of(task: Task) -> list[SecretId]:
    container = task.spec.container_spec
    return [SecretId(one.secret_id) for one in container.secrets] if container else []


def _configs_of(task: Task) -> list[ConfigId]:
    container = task.spec.container_spec
    return [ConfigId(one.config_id) for one in container.configs] if container else []


def _is_same_file(*_: object) -> bool:
    return True  # the data under an ID never changes


def _login(state: ClusterState, service_id: ServiceId) -> RegistryLogin | None:
    run = state.tasks.get(service_id)  # a one-off task has the ID of its stand-in service
    service = state.service_of(run) if run else state.service(service_id)
    if service is None or service.registry_auth is None:
        return None
    return RegistryLogin(service_id=service.id, auth=service.registry_auth)


def _is_alive(task: Task) -> bool:
    return task.desired_state < TaskState.SHUTDOWN and not task.status.state.is_terminal


def _has_changed(sent: Task | None, task: Task) -> bool:
    if sent is None or sent.checks != task.checks:
        return True
    if sent.meta.version == task.meta.version:
        return False
    # The managers reject a task that must leave its node. Nothing else stops one of `stack run`.
    is_rejected = task.status.state is TaskState.REJECTED and not sent.status.state.is_terminal
    return is_rejected or _without_reports(sent) != _without_reports(task)


def _without_reports(task: Task) -> Task:
    never = Timestamp(0)
    return replace(
        task, meta=_NO_META, status=_NO_STATUS, running_since=never, health_changed_at=never
    )
