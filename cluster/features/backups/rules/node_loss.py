"""Answers what happens if a node dies: to the managers, services, data, domains and images.

`loss_trial` plays the loss through, and `lost_data` judges the backups. The dashboard and
``stack cluster doctor --if-lost`` show the sentences as they are.

A *place* is the slot of a task, or its node if the service is global. A stack *depends* on a node
if one of its services has no task elsewhere, and does not surely start elsewhere at once.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final, Literal, NamedTuple

from cluster.errors import ClusterError
from cluster.features.backups.rules import lost_data
from cluster.features.backups.rules.lease_limits import limits_of
from cluster.features.backups.rules.loss_trial import LossTrials, Trial, managers_without
from cluster.features.backups.rules.lost_data import Fate
from cluster.features.backups.rules.lost_volumes import choose_backups
from cluster.features.backups.rules.memory import Move, Shortage, shortages
from cluster.features.backups.rules.obstacles import shown_name
from cluster.features.volumes.paths import kept_paths
from cluster.locality.places import suits
from cluster.locality.renewal import REBOOT_NS, is_dispensable
from cluster.locality.service_needs import NOT_OPTIONAL, needed_services
from cluster.locality.storage import Storage, storage_map
from cluster.model.ids import NodeId, ServiceId
from cluster.model.images.image_origin import registry_host
from cluster.model.messages.diagnosis import Severity
from cluster.model.messages.usage import UsageSample
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume_recovery import UNFENCED
from cluster.orchestrator.restart_policy import policy_of
from cluster.orchestrator.scheduled_services import is_scheduled
from cluster.raft.quorum import majority
from cluster.store.proxy import claimed_routes, proxy_service
from cluster.store.state import ClusterState
from stack.engine_api.wording import counted, format_size, name_some

_MOST_NAMED: Final = 5  # in one sentence; the others are counted
_OWN_HOSTS: Final = ("localhost", "127.")  # a registry there is a service of the cluster

Kind = Literal[
    "nodes", "managers", "service", "data", "backups", "domains", "images", "memory", "front"
]

_SEVERITIES: Final[Mapping[str, Severity]] = {
    "no majority": "error",
    "stops": "error",
    "lost": "error",
    "blocked": "error",
    "down": "error",
    "uncertain": "warning",
    "may move": "warning",
    "fails over": "warning",
    "interrupted": "warning",
    "reduced": "warning",
    "moves with data": "warning",
    "stays": "warning",
    "restore by hand": "warning",
    "off-site only": "warning",
}
"""The outcomes that cost something; all others are notes."""

_DEPENDENT: Final = ("stops", "fails over", "may move")
"""The outcomes of a service that make its stack depend on the node."""

_ABSENCES: Final = (*_DEPENDENT, "moves")
"""The outcomes that leave a service without a task, the longest first."""

_RESTORED: Final = ("fails over", "restore by hand")
"""The outcomes of data that comes back on the node with its backup."""


class Effect(NamedTuple):
    """What the loss or drain of a node does to one thing; `command` is a person's remedy."""

    kind: Kind
    name: str
    outcome: str
    text: str
    command: str = ""
    service: Service | None = None
    backup_at: Timestamp = Timestamp(0)

    @property
    def severity(self) -> Severity:
        """Whether something is down or gone (error), is impaired (warning), or goes on (note)."""
        return _SEVERITIES.get(self.outcome, "note")


class Dependence(NamedTuple):
    """The services of a stack that depend on one node; `stack` is "" outside of stacks."""

    stack: str
    node: Node
    effects: Sequence[Effect]


class LossForecast:
    """The forecasts for the nodes of one state; only one thread may use it at a time."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        self._state = state
        self._now = now
        self._trials = LossTrials(state, now)
        self._paths = kept_paths(state)
        self._scheduled = [one for one in state.services if is_scheduled(state, one)]
        self._serving_on: defaultdict[ServiceId, set[NodeId]] = defaultdict(set)
        for task in state.tasks.find("state", TaskState.RUNNING.name):
            if _is_serving(state, task):
                self._serving_on[task.service_id].add(task.node_id)

    def effects(
        self, node: Node, *, has_images: bool, samples: Mapping[NodeId, UsageSample] = {}
    ) -> list[Effect]:
        """Return all that follows from a node's loss.

        `has_images` says that managers keep pushed ones, and `samples` what nodes use.
        """
        loss = self._loss_of(node)
        services = self._services(loss)
        return [
            *_of_unregistered(self._state),
            _of_managers(loss.trial),
            *_of_memory(list(shortages(self._state, loss.moves(self._now), samples))),
            *services,
            *(_of_data(self._state, fate) for fate in loss.fates.values()),
            *_of_backups(self._state, node),
            *_of_domains(self._state, node, services),
            *(_of_images(loss.trial) if has_images else ()),
        ]

    def dependences(self, node: Node) -> list[Dependence]:
        """Return the stacks that depend on a node which is not down."""
        if node.status.state == "down" or not self._may_be_needed(node):
            return []
        by_stack: defaultdict[str, list[Effect]] = defaultdict(list)
        for effect in self._services(self._loss_of(node)):
            if effect.service is not None and effect.outcome in _DEPENDENT:
                by_stack[stack_of(effect.service.spec.labels)].append(effect)
        return [Dependence(stack, node, by_stack[stack]) for stack in sorted(by_stack)]

    def _may_be_needed(self, node: Node) -> bool:
        """Whether a trial could find a dependence; this spares most trials in a large cluster."""
        if self._scheduled or not managers_without(self._state, node).have_majority:
            return True
        tasks = (task for task in self._state.tasks_of_node(node.id) if task.is_active)
        return any(self._serving_on[task.service_id] <= {node.id} for task in tasks)

    def _loss_of(self, node: Node) -> _Loss:
        trial = self._trials.lose(node)
        fates = lost_data.fates(self._state, trial, self._paths, self._now)
        return _Loss(self._state, trial, {fate.storage: fate for fate in fates})

    def _services(self, loss: _Loss) -> list[Effect]:
        state = self._state
        lost: defaultdict[ServiceId, list[Task]] = defaultdict(list)
        for task in state.tasks_of_node(loss.trial.node.id):
            is_placed = task.status.state >= TaskState.ASSIGNED
            if is_placed and task.is_active and task.one_off is None:
                lost[task.service_id].append(task)
        found: dict[ServiceId, Effect] = {}
        for service in filter(None, map(state.service, lost)):
            found[service.id] = loss.of_service(service, lost[service.id])
        for service in self._scheduled:
            if effect := loss.of_next_runs(service):
                found[service.id] = effect
        if not loss.trial.managers.have_majority:
            found |= dict(loss.fenced())
        return sorted(found.values(), key=lambda effect: effect.name)


def uncertainty(state: ClusterState) -> str:
    """Return why forecasts may be too gloomy at present, as just after an election; else ""."""
    names = sorted(node.shown_name for node in state.nodes.find("state", "unknown"))
    if not names:
        return ""
    return (
        "Nodes count as absent until they have registered with the leader again:"
        f" {name_some(names, _MOST_NAMED)}. Ask again in a minute."
    )


class _Loss:
    """Compares the services before and after one trial."""

    def __init__(self, before: ClusterState, trial: Trial, fates: Mapping[Storage, Fate]) -> None:
        self._before = before
        self.trial = trial
        self.fates = fates

    def of_service(self, service: Service, lost: Sequence[Task]) -> Effect:
        """Return what becomes of a service that has these tasks on the node."""
        if service.ends_by_itself:
            return _effect(service, "interrupted", "The run that is under way there is cut off.")
        tasks = self._before.tasks_of_service(service.id)
        serving = (task for task in tasks if _is_serving(self._before, task))
        kept = {task.place for task in serving if task.node_id != self.trial.node.id}
        gone = {task.place: task for task in lost if task.place not in kept}
        new = [self._replacement(task) for task in gone.values()]
        placed = [task for task in new if task and task.status.state >= TaskState.ASSIGNED]
        replaced = {task.place for task in placed}
        missing = [task for place, task in gone.items() if place not in replaced]
        doubts = list(dict.fromkeys(self._doubts(service, lost[0], placed)))
        sentences = []
        if kept:
            sentences.append(f"It keeps {counted(len(kept), 'task')} on other nodes.")
        if placed:
            sentences.append(self._about_placed(service, placed))
        sentences += doubts
        if missing:
            sentences.append(self._why_missing(service, missing[0]))
        if kept and not self.trial.managers.have_majority:
            sentences.append("Some connections may still be sent to the lost node, and fail.")
        if kept:
            is_reduced = bool(missing or doubts) and not service.spec.is_global
            outcome = "reduced" if is_reduced else "keeps running"
        elif placed:
            outcome = "may move" if doubts else "moves"
        else:
            outcome = "fails over" if self._fails_over(service, missing[0].slot) else "stops"
        return _effect(service, outcome, " ".join(sentences))

    def of_next_runs(self, service: Service) -> Effect | None:
        """Return why the next runs of a cron job would not start; None if they would."""
        if service.spec.is_global or service.spec.is_stopped:
            return None
        node = self.trial.node
        spec = service.spec.task_template
        others = (one for one in self.trial.state.nodes if one.accepts_tasks)
        if ties := self._ties(service, 1):
            return _effect(service, "stops", f"Its runs need {self._named(ties)} on this node.")
        if node.accepts_tasks and suits(spec, node) and not any(suits(spec, one) for one in others):
            return _effect(service, "stops", "No other node can take its runs.")
        return None

    def moves(self, now: Timestamp) -> Iterator[Move]:
        """Yield where the node's tasks would go on, at once or after a restore of their data."""
        for task in self._before.tasks_of_node(self.trial.node.id):
            service = self._before.service(task.service_id)
            if service is None or not task.is_active or service.spec.is_job:
                continue
            new = self._replacement(task)
            ties = self._ties(service, task.slot)
            if new is not None and new.status.state >= TaskState.ASSIGNED:
                yield Move(task, new.node_id)
            elif ties and all(fate.outcome in _RESTORED for fate in ties):
                with suppress(ClusterError):  # the user chooses among older backups
                    chosen = choose_backups(self.trial.state, ties[0].storage.name, None, now)
                    yield Move(task, chosen.node.id)

    def fenced(self) -> Iterator[tuple[ServiceId, Effect]]:
        """Yield the services that other nodes stop once they have no leader."""
        for task in self._before.tasks.find("state", TaskState.RUNNING.name):
            service = self._before.service(task.service_id)
            if service is None or task.node_id == self.trial.node.id:
                continue
            limits_s = limits_of(task).values()
            node = self._before.node(task.node_id)
            is_fenced = limits_s and node is not None and not node.offers(UNFENCED)
            if is_fenced and _is_serving(self._before, task):
                text = (
                    "It runs on another node, but failover_after stops it there after"
                    f" {min(limits_s)}s without a leader."
                )
                yield service.id, _effect(service, "stops", text)

    def _replacement(self, lost: Task) -> Task | None:
        tasks = self.trial.state.tasks_of_service(lost.service_id, lost.place)
        others = (task for task in tasks if task.is_active and task.node_id != lost.node_id)
        return max(others, key=lambda task: task.status.state, default=None)

    def _about_placed(self, service: Service, placed: Sequence[Task]) -> str:
        nodes = filter(None, (self.trial.state.node(task.node_id) for task in placed))
        names = name_some(sorted({node.shown_name for node in nodes}), _MOST_NAMED)
        text = f"The cluster starts {counted(len(placed), 'new task')}, probably on {names}."
        needs = storage_map(self._before).needs_of_slot(service, placed[0].slot)
        if any(one in self.fates and is_dispensable(self._before, one.name) for one in needs):
            text += (
                f" That happens after {REBOOT_NS // SECOND_NS} seconds, and with an empty cache."
            )
        return text

    def _doubts(self, service: Service, lost: Task, placed: Sequence[Task]) -> Iterator[str]:
        """Yield what may keep new tasks from starting, although the scheduler has found a node."""
        for task in placed:
            node = self.trial.state.node(task.node_id)
            assert node is not None
            image = task.spec.container.image
            if _may_be_local(image) and not _has_run(self._before, node, image):
                name = image.partition("@")[0]
                yield f"That works only if {node.shown_name} has or can pull the image {name}."
            if service.nodes_with_paths and node.id not in service.nodes_with_paths:
                yield f"At the last deployment, {node.shown_name} lacked a path that it mounts."
            if task.spec.container != lost.spec.container:
                yield "A new task gets the version of an update that has not finished."

    def _why_missing(self, service: Service, lost: Task) -> str:
        """Return why a lost task gets no replacement that runs."""
        if service.spec.is_global:
            return "A global service gets no replacement."
        if ties := self._ties(service, lost.slot):
            if self._fails_over(service, lost.slot):
                return f"It waits for the automatic failover of {self._named(ties)}."
            return f"It waits for {self._named(ties)}."
        if not self.trial.managers.have_majority:
            return "Nothing is replaced while the managers have no majority."
        if waiting := self._replacement(lost):
            return f"A new task waits: {waiting.status.error}."
        if policy_of(lost).condition == "none":
            return "Its restart policy allows no new task."
        return "It gets no new task while its update is paused or waits."

    def _ties(self, service: Service, slot: int) -> list[Fate]:
        """Return the data on the node for which a slot waits, with that of its storage group."""
        storages = storage_map(self._before)
        groups = (storages.group_of(one) for one in storages.needs_of_slot(service, slot))
        needed = {storage for group in groups for storage in group.storage}
        there = (self.fates[storage] for storage in sorted(needed & self.fates.keys()))
        return [
            fate
            for fate in there
            if fate.outcome != "made anew" and not is_dispensable(self._before, fate.storage.name)
        ]

    def _fails_over(self, service: Service, slot: int) -> bool:
        """Whether a slot comes back by itself; a failover requires that nothing else lacks."""
        restarts = service.spec.task_template.restart_policy
        if restarts is not None and restarts.condition == "none":
            return False
        return any(fate.outcome == "fails over" for fate in self._ties(service, slot))

    def _named(self, ties: Sequence[Fate]) -> str:
        return name_some((shown_name(self._before, fate.storage) for fate in ties), _MOST_NAMED)


def _effect(service: Service, outcome: str, text: str) -> Effect:
    return Effect("service", service.spec.name, outcome, text, service=service)


def _is_serving(state: ClusterState, task: Task) -> bool:
    node = state.node(task.node_id)
    return task.is_serving and node is not None and node.status.state != "down"


def _may_be_local(image: str) -> bool:
    """Whether no registry is known to have an image, or only one that runs in the cluster."""
    return "@" not in image or registry_host(image).startswith(_OWN_HOSTS)


def _has_run(state: ClusterState, node: Node, image: str) -> bool:
    """Whether a node surely has an image, as a task runs with it there."""
    tasks = state.tasks_of_node(node.id)
    return any(task.is_serving and task.spec.container.image == image for task in tasks)


def _of_unregistered(state: ClusterState) -> Iterator[Effect]:
    if text := uncertainty(state):
        yield Effect("nodes", "nodes", "uncertain", text)


def _of_managers(trial: Trial) -> Effect:
    managers = trial.managers
    left = len(managers.left)
    if managers.have_majority:
        text = f"Managers left: {left} of {managers.total}. The cluster goes on."
        if trial.node.manager_status is not None and left == majority(managers.total):
            text += " It would not survive the loss of another manager."
        return Effect("managers", "managers", "majority", text)
    way_out = "make a remaining manager the only one" if left else "restore the cluster's backup"
    text = (
        f"Managers left: {left} of {managers.total}, and the cluster needs"
        f" {majority(managers.total)}. Containers on other nodes go on, but nothing is replaced,"
        f" deployed or restored until you bring a manager back or {way_out}."
    )
    return Effect("managers", "managers", "no majority", text)


def _of_memory(found: Sequence[Shortage]) -> Iterator[Effect]:
    """Describe the nodes that would run short; that is an estimate, and so fails no command."""
    sentences = []
    for one in found[:_MOST_NAMED]:
        basis = "what is used now" if one.is_measured else "limits where no use is measured"
        sentences.append(
            f"With {name_some(one.arriving, _MOST_NAMED)}, {one.node.shown_name} would need"
            f" {format_size(one.needed_bytes)} of its {format_size(one.total_bytes)}, going by"
            f" {basis}."
        )
    if len(found) > _MOST_NAMED:
        sentences.append(f"{counted(len(found) - _MOST_NAMED, 'more node')} would run short.")
    if found:
        sentences.append("Containers may be slow, or be killed. Add a server, or enlarge one.")
        is_exceeded = any(one.is_measured and one.needed_bytes > one.total_bytes for one in found)
        outcome = "does not fit" if is_exceeded else "may not fit"
        yield Effect("memory", "memory", outcome, " ".join(sentences))


def _of_data(state: ClusterState, fate: Fate) -> Effect:
    name = lost_data.name_of(state, fate.storage)
    return Effect("data", name, fate.outcome, fate.text, fate.command, backup_at=fate.backup_at)


def _of_backups(state: ClusterState, node: Node) -> Iterator[Effect]:
    if names := lost_data.only_backups_on(state, node):
        text = (
            f"No other node has a backup of {name_some(names, _MOST_NAMED)}. The data itself is not"
            " on this node, but you could no longer go back to these backups."
        )
        yield Effect("backups", "backups", "reduced", text)


def _of_domains(state: ClusterState, node: Node, services: Sequence[Effect]) -> Iterator[Effect]:
    proxy = proxy_service(state)
    routes = [(route.address, holder.id) for _, route, holder in claimed_routes(state)]
    if proxy is None or not routes or node.status.state == "down":
        return
    outcomes = {effect.service.id: effect.outcome for effect in services if effect.service}
    if outcomes.get(proxy.id) == "stops":
        yield Effect("domains", "domains", "down", "All domains are down with the reverse proxy.")
        return
    down = sorted({address for address, holder in routes if outcomes.get(holder) == "stops"})
    starting = ("moves", "may move", "fails over")
    paused = sorted({address for address, holder in routes if outcomes.get(holder) in starting})
    outcome = "keeps running"
    sentences = []
    if outcomes.get(proxy.id) in starting:
        outcome = "interrupted"
        sentences.append("All domains are down until the reverse proxy has moved.")
    else:
        sentences.append("The reverse proxy goes on.")
    indirect = _lost_dependencies(state, outcomes)
    # A dependency that moves at once is only named, as a cache may do so without harm.
    if indirect.keys() & {"may move", "fails over"}:
        outcome = "interrupted"
    if paused:
        outcome = "interrupted"
        sentences.append(f"Down until their services are back: {name_some(paused, _MOST_NAMED)}.")
    if down:
        outcome = "down"
        sentences.append(f"Down, as their services stop: {name_some(down, _MOST_NAMED)}.")
    if waiting := [site for one in starting for site in indirect.get(one, ())]:
        sentences.append(f"Failing until a dependency is back: {name_some(waiting, _MOST_NAMED)}.")
    if failing := indirect.get("stops"):
        outcome = "down"
        sentences.append(f"Failing, as a dependency stops: {name_some(failing, _MOST_NAMED)}.")
    sentences.append("Clients that your DNS records send to this node cannot connect.")
    yield Effect("domains", "domains", outcome, " ".join(sentences))


def _lost_dependencies(
    state: ClusterState, outcomes: Mapping[ServiceId, str]
) -> dict[str, list[str]]:
    """Return the domains that a dependency keeps down longer than their service, by its outcome."""
    sites: dict[str, list[str]] = {}
    for service, route, holder in claimed_routes(state):
        if holder is not service or route.redirect or service.spec.is_stopped:
            continue
        needed = [service, *needed_services(state, service, NOT_OPTIONAL)]
        away = (one for one in needed if outcomes.get(one.id) in _ABSENCES)
        longest = min(away, key=lambda one: _ABSENCES.index(outcomes[one.id]), default=service)
        if longest is not service:
            site = f"{route.address} (needs {longest.spec.name})"
            sites.setdefault(outcomes[longest.id], []).append(site)
    return sites


def _of_images(trial: Trial) -> Iterator[Effect]:
    if trial.node.manager_status is None:
        return
    if trial.managers.left:
        text = "The other managers also keep the images that were pushed to the cluster."
        yield Effect("images", "registry", "keeps running", text)
    else:
        text = "No other manager is up, so no node can pull the images that were pushed."
        yield Effect("images", "registry", "down", text)
