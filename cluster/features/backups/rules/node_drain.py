"""Answers what a drain of a node does to each service, or what is left to do if it is drained.

The moves are those of `cluster.features.volumes.drain_rules`, and `loss_trial` lets the leader's
reconcilers place the tasks afterwards. The dashboard and ``stack node drain`` show the sentences as
they are. The trial does not measure disks, so a move may still fail for lack of room.
"""

from collections.abc import Mapping, Sequence
from shlex import quote
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.errors import ClusterError
from cluster.features.backups.rules.loss_trial import LossTrials
from cluster.features.backups.rules.node_loss import Effect
from cluster.features.backups.rules.obstacles import shown_name
from cluster.features.volumes.drain_rules import followed_node
from cluster.features.volumes.rules import no_way, plan_moves
from cluster.locality.drains import leaving_volumes, moving_from
from cluster.locality.fronts.warnings import drain_warnings
from cluster.locality.homes import homes_of, release_all, set_home
from cluster.locality.renewal import is_renewable
from cluster.locality.storage import Storage
from cluster.locality.task_places import TaskPlaces
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.restart_policy import policy_of
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import Slot
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import DRAIN_STOPS_LABEL
from stack.engine_api.wording import counted, name_some

_MAX_NAMED: Final = 5  # in one sentence; the others are counted


class DrainForecast(NamedTuple):
    """What a drain does; `moving` are the volumes that the leader has yet to move off the node."""

    moving: Sequence[str]
    failures: Mapping[str, str]  # why other volumes that should leave cannot
    effects: Sequence[Effect]


def forecast_drain(state: ClusterState, node: Node, now: Timestamp) -> DrainForecast:
    """Try the drain of a node on a copy of the state."""
    tx = Transaction(state, now)
    labels = {key: text for key, text in node.spec.labels.items() if key != DRAIN_STOPS_LABEL}
    tx.update(replace(node, spec=replace(node.spec, availability="drain", labels=labels)))
    release_all(tx)
    leaving = [name for name, home in leaving_volumes(tx.state).items() if home.node_id == node.id]
    failures = _try_moves(tx, node, leaving)
    homes = homes_of(tx.state)
    moving = [name for name in leaving if homes[name].node_id != node.id]
    if node.spec.availability == "drain":  # a move that the trial refuses may yet succeed
        moving = moving_from(state, node.id)
    drain = _Drain(state, LossTrials(tx.state, now).empty(node), node, now, failures)
    services = sorted(state.services, key=lambda service: service.spec.name)
    tx.update(node)  # the warnings are those for a node that still has its tasks
    fronts = (
        Effect("front", "front proxy", "interrupted", f"The {text}.")
        for text in drain_warnings(tx.state, node)
    )
    return DrainForecast(moving, failures, [*filter(None, map(drain.effect_on, services)), *fronts])


def _try_moves(tx: Transaction, node: Node, leaving: Sequence[str]) -> dict[str, str]:
    """Give the volumes that leave a node their new homes; return why some cannot move."""
    failures = {}
    for name in leaving:
        home = homes_of(tx.state)[name]
        if home.node_id != node.id:  # it has moved with an earlier one
            continue
        if home.move_error:
            failures[name] = home.move_error
            continue
        try:
            followed = followed_node(tx.state, name, tx.now)
            moves, refusals = plan_moves(tx.state, name, followed, tx.now)
        except ClusterError as error:
            failures[name] = error.text
            continue
        if not moves:
            failures[name] = no_way(name, None, refusals).text
            continue
        target = moves[0].target
        for moved in moves[0].names:
            former = homes_of(tx.state)[moved]
            there = replace(former, node_id=target.id, former_nodes=(node.id,), may_create=True)
            set_home(tx, moved, replace(there, node_name=target.shown_name))
    return failures


class _Drain:
    """Compares the services before and after the trial; `failures` are the errors of moves."""

    def __init__(
        self,
        before: ClusterState,
        after: ClusterState,
        node: Node,
        now: Timestamp,
        failures: Mapping[str, str],
    ) -> None:
        self._before = before
        self._after = after
        self._node = node
        self._now = now
        self._failures = failures
        self._places = TaskPlaces(before, now)

    def effect_on(self, service: Service) -> Effect | None:
        """Return what becomes of a service; None if it has no task on the node and awaits none."""
        tasks = [task for task in self._before.tasks_of_service(service.id) if task.is_active]
        lasting = [task for task in tasks if task.one_off is None]
        waiting = (task for task in lasting if not task.node_id and self._data_of(task))
        here = (task for task in lasting if task.node_id == self._node.id)
        leaving = {task.place: task for task in (*waiting, *here)}
        if not leaving:
            return None
        if service.ends_by_itself:
            return _effect(service, "interrupted", "The run that is under way there is cut off.")
        kept = {task.place for task in lasting if task.is_serving} - leaving.keys()
        sentences = [f"It keeps {counted(len(kept), 'task')} on other nodes."] if kept else []
        if service.spec.is_global:
            sentences.append(f"Its task on {self._node.shown_name} stops, as it is global.")
            return _effect(service, "keeps running" if kept else "stops", *sentences)
        unplaced = [task for task in leaving.values() if not self._is_placed(task)]
        if unplaced and self._stays(service, unplaced[0]):
            sentences.append(f"It stays on {self._node.shown_name}, as no other node can take it.")
            return _effect(service, "stays", *sentences)
        if unplaced:
            reason, command = self._why_stopped(unplaced[0])
            is_reduced = bool(kept) or len(unplaced) < len(leaving)
            subject = f"It lacks {counted(len(unplaced), 'task')}" if is_reduced else "It is down"
            outcome = "reduced" if is_reduced else "stops"
            return _effect(service, outcome, *sentences, f"{subject}{reason}.", command=command)
        if data := [one for task in leaving.values() for one in self._data_of(task)]:
            sentences.append(f"It stops briefly while its data moves: {self._named(data)}.")
            return _effect(service, "moves with data", *sentences)
        sentences.append(f"The cluster starts {counted(len(leaving), 'new task')} on other nodes.")
        return _effect(service, "keeps running" if kept else "moves", *sentences)

    def _data_of(self, task: Task) -> list[Storage]:
        """Return the data on the node that a task needs, with that of its storage group."""
        groups = (self._places.storages.group_of(one) for one in self._places.needs_of(task))
        needed = sorted({storage for group in groups for storage in group.storage})
        here = (one for one in needed if self._node.id in self._places.nodes_of(one))
        return [one for one in here if not is_renewable(self._before, one.name)]

    def _replacement(self, task: Task) -> Task | None:
        tasks = self._after.tasks_of_service(task.service_id, task.place)
        active = (other for other in tasks if other.is_active)
        return max(active, key=lambda other: other.status.state, default=None)

    def _is_placed(self, task: Task) -> bool:
        replacement = self._replacement(task)
        return replacement is not None and replacement.status.state >= TaskState.ASSIGNED

    def _stays(self, service: Service, task: Task) -> bool:
        """Whether a task runs on until its replacement does."""
        replacement = self._replacement(task)
        if self._places.needs_of(task) or replacement is None:
            return False
        reconciler = SlotReconciler(self._before, service, self._now, str)
        return reconciler.is_start_first(Slot(task.slot, [task, replacement]))

    def _why_stopped(self, task: Task) -> _Reason:
        """Return why a task gets no replacement that runs."""
        replacement = self._replacement(task)
        if replacement is None:
            if policy_of(task).condition == "none":
                return _Reason(", as its restart policy allows no new task")
            return _Reason(" while its update is paused or waits")
        until = f" until {self._node.shown_name} is active again"
        after = TaskPlaces(self._after, self._now)
        data = [one for one in self._data_of(task) if self._node.id in after.nodes_of(one)]
        if not data:
            return _Reason(f"{until}, as no other node can take it: {replacement.status.error}")
        text = f"{until}, as its data is there: {self._named(data)}"
        if paths := [one.name for one in data if one.kind == "path"]:
            text += ". To run it on another node, copy the files and name their new node"
            return _Reason(text, f"stack volume use {quote(paths[0])} NODE")
        if failures := [self._failures[one.name] for one in data if one.name in self._failures]:
            return _Reason(f"{text}. That cannot move now: {failures[0]}")
        text += ". To run it on another node, move the data"
        return _Reason(text, f"stack volume move {quote(data[0].name)} NODE")

    def _named(self, data: Sequence[Storage]) -> str:
        names = dict.fromkeys(shown_name(self._before, storage) for storage in data)
        return name_some(names, _MAX_NAMED)


class _Reason(NamedTuple):
    """The words that follow "It is down", and the command that lets the service run elsewhere."""

    text: str
    command: str = ""


def _effect(service: Service, outcome: str, *sentences: str, command: str = "") -> Effect:
    return Effect("service", service.spec.name, outcome, " ".join(sentences), command, service)
