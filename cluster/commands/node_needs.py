"""Finds the paths and devices that changed services need, and that their nodes lack.

A trial run of a deployment (`stack_trial`) gives the state that would result, and the nodes report
which paths they have. Only what is certain to fail is refused. The rest is a warning. The real
deployment asks the nodes again, and records with each service which nodes have its paths, so that
the scheduler tries these first.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.locality.places import VolumePlaces
from cluster.locality.storage import uses_of
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NodeId
from cluster.model.messages.node_paths import MOST_CHARACTERS, MOST_PATHS, PathsReport
from cluster.model.nodes.constraint import node_fits
from cluster.model.nodes.node import Node
from cluster.model.placement import Placement
from cluster.model.services.generic_resources import GenericPool, amounts_of
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.services.timetable import schedule_of
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of, runs_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import all_mounts, is_single, mounts_of
from cluster.model.units import Timestamp
from cluster.orchestrator.slot_reconciler import new_task
from cluster.rules.containers import CONTAINER
from cluster.rules.extensions import PLACE
from cluster.scheduler.requirements import requirements_of
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.rollout_rules import RolloutFailure
from stack.engine_api.wording import name_some

_NAMED: Final = 3  # how many nodes a message names
_HELD: Final = " (its data keeps it there: see `stack volume move` and `stack volume use`)"


class Lack(NamedTuple):
    """What nodes lack for a member of a service; `failure` is "" if a deployment may succeed."""

    service: str
    member: str
    text: str
    failure: RolloutFailure
    path: str = ""


class _NodesByAnswer(NamedTuple):
    """The sorted names of the nodes that have a path, that lack it, and that have not said."""

    present: list[str]
    missing: list[str]
    unknown: list[str]


class _Need(NamedTuple):
    """What one service needs of its nodes."""

    service: Service
    nodes: list[Node]  # the nodes that may get its tasks
    reason: str  # an addition to messages, if its storage rules out other nodes
    paths: dict[str, str]  # for each path, the member of the spec that names it
    starts_tasks: bool  # tasks start at once, so the deployment fails if they cannot run


class NodeNeeds:
    """The needs of some services of one stack.

    The caller asks `nodes` whether they have `paths`, and passes their reports to `lacks`.
    """

    def __init__(
        self, before: ClusterState, state: ClusterState, names: Iterable[str], now: Timestamp
    ) -> None:
        self._state = state
        self._now = now
        self._places = TaskPlaces(state, now)
        self._fitting = cache(lambda rules: [one for one in state.nodes if node_fits(rules, one)])
        services = filter(None, map(state.service_by_name, names))
        self._needs = [self._need(before, one) for one in services if _has_tasks(one.spec)]
        self.nodes = {node.id: node for one in self._needs if one.paths for node in one.nodes}
        self.paths = limited_to_one_query(path for one in self._needs for path in one.paths)

    def lacks(self, reports: Mapping[NodeId, PathsReport]) -> Iterator[Lack]:
        """Yield what is lacking; a node without a report may have any path."""
        numbers = {path: number for number, path in enumerate(self.paths)}
        for need in self._needs:
            yield from self._lack_of_devices(need)
            for path in need.paths:
                if path not in numbers:  # it did not fit into the query
                    continue
                answers = _answers_about(numbers[path], need.nodes, reports)
                if answers.missing:
                    yield self._lack_of_path(need, path, answers)

    def _need(self, before: ClusterState, service: Service) -> _Need:
        """Collect the paths that a service needs, and the nodes that may run its tasks."""
        spec = service.spec
        former = before.service(service.id)
        paths: dict[str, str] = {}
        for number, run in enumerate(runs_of(spec)):  # its own container, then `pre_start` steps
            for path, member in _paths_of(run.spec, self._places.volumes):
                paths.setdefault(path, f"{PLACE}.pre_start[{number - 1}]" if number else member)
        placement = spec.task_template.placement or Placement()
        nodes = self._fitting(placement.constraints) if paths or _device_member(spec) else []
        reason = ""
        has_one_node = is_single(spec) or any(use.is_shared for use in uses_of(service))
        if nodes and not spec.is_global and has_one_node:
            place = self._places.place_of(self._sample_task(service))
            if bound := [node for node in nodes if node.id in place.nodes]:
                if len(bound) < len(nodes):
                    reason = _HELD
                nodes = bound
        keeps_tasks = (
            former is not None
            and _has_tasks(former.spec)
            and former.spec.task_template == spec.task_template
        )
        starts_tasks = not keeps_tasks and not schedule_of(spec.labels)
        return _Need(service, nodes, reason, paths, starts_tasks)

    def _sample_task(self, service: Service) -> Task:
        return new_task(service, 1, "", now=self._now)

    def _lack_of_devices(self, need: _Need) -> Iterator[Lack]:
        """Yield a lack if it is known that none of a service's nodes has its devices."""
        member = _device_member(need.service.spec)
        if not member or not need.nodes:
            return
        wanted = requirements_of(self._sample_task(need.service), self._state)
        for node in need.nodes:
            if node.description is None:
                return
            declared = node.description.resources.generic_resources
            offered = amounts_of(declared)
            has_kinds = {*wanted.shared_devices} <= {*offered.numbers, *offered.names}
            if has_kinds and GenericPool(declared).covers(wanted.generic):
                return
        amounts = dict.fromkeys(wanted.shared_devices, "1") | dict(wanted.generic.numbers)
        asked = [f"{kind}={number}" for kind, number in amounts.items()]
        asked += [f"{kind} {', '.join(names)}" for kind, names in wanted.generic.names.items()]
        first_kind = next(iter({**amounts, **wanted.generic.names}))
        text = (
            f"no node for this service has {' and '.join(asked)}{need.reason}: remove the request, "
            "or declare the devices on a node that has them, as in "
            f"`stackd --generic-resource {first_kind}=2`"
        )
        yield Lack(
            need.service.spec.name, member, text, "unschedulable" if need.starts_tasks else ""
        )

    def _lack_of_path(self, need: _Need, path: str, answers: _NodesByAnswer) -> Lack:
        """Describe a path that some nodes lack, with the advice that suits their number."""
        present, missing, unknown = answers
        text = f"{path} does not exist on {name_some(missing, _NAMED)}"
        effect = "where tasks fail"
        if not need.service.spec.is_global:
            effect = f"so tasks go to {name_some(present, _NAMED)} while they can"
        if len(present) == 1 or (present and len(missing) <= _NAMED):
            rules = [f"== {present[0]}"] if len(present) == 1 else [f"!= {n}" for n in missing]
            constraints = ", ".join(f"node.hostname {one}" for one in rules)
            text += f", {effect}: add deploy.placement.constraints: [{constraints}]"
        elif present:
            text += (
                f", {effect}: label the nodes that have it ({name_some(present, _NAMED)}), "
                "and name the label in deploy.placement.constraints"
            )
        elif unknown:
            text += f", where tasks fail; {name_some(unknown, _NAMED)} could not be asked"
        else:
            text += (
                f", and no other node may run this service{need.reason}: create it where the "
                "service is to run, correct the path, or remove it from the file"
            )
        is_certain = need.starts_tasks and not (present or unknown or self._may_appear(need, path))
        name = need.service.spec.name
        return Lack(name, need.paths[path], text, "failed" if is_certain else "", path)

    def _may_appear(self, need: _Need, path: str) -> bool:
        """Whether the deployment may create a path: by a container of its stack, or as a volume."""
        stack = stack_of(need.service.spec.labels)
        path = normal_path(path)
        for other in self._state.services:
            if stack_of(other.spec.labels) != stack:
                continue
            template = other.spec.task_template
            if other.id == need.service.id and not extensions_of(template).pre_start:
                continue
            written = (
                m.source for m in all_mounts(template) if m.type == "bind" and not m.read_only
            )
            if any(is_within(path, one) and one != path for one in map(normal_path, written)):
                return True
            if is_within(path, "/dev") and extensions_of(template).container.privileged:
                return True  # it may load a driver
        return "/volumes/" in path and "/_data" in path  # where engines keep their volumes


def paths_to_find(state: ClusterState, specs: Iterable[ServiceSpec]) -> tuple[str, ...]:
    """Return the absolute paths that decide where the tasks of some services can start."""
    volumes = VolumePlaces(state, Timestamp(0))
    placed = (spec for spec in specs if not spec.is_global)
    return limited_to_one_query(path for spec in placed for path, _ in _paths_of(spec, volumes))


def record_paths(
    tx: Transaction,
    names: Iterable[str],
    paths: Sequence[str],
    reports: Mapping[NodeId, PathsReport],
) -> None:
    """Store with each named service the nodes that have all its paths.

    If no node lacks a path, an empty list is stored.
    """
    state_by_path = {
        node: dict(zip(paths, report.states, strict=True)) for node, report in reports.items()
    }
    for service in filter(None, map(tx.state.service_by_name, names)):
        needed = paths_to_find(tx.state, [service.spec])
        having = []
        is_lacking = False
        for node, states in state_by_path.items():
            answers = {states.get(path) for path in needed}
            if answers == {"present"}:
                having.append(node)
            if "missing" in answers:
                is_lacking = True
        having.sort()
        tx.update(replace(service, nodes_with_paths=tuple(having) if is_lacking else ()))


def _answers_about(
    number: int, nodes: Iterable[Node], reports: Mapping[NodeId, PathsReport]
) -> _NodesByAnswer:
    """Sort the active nodes by what they have said about the path with this number in the query."""
    names: dict[str, list[str]] = {"present": [], "missing": [], "unknown": []}
    for node in nodes:
        if node.spec.availability == "active":
            report = reports.get(node.id)
            answer = report.states[number] if report else "unknown"
            names[answer].append(node.shown_name)
    return _NodesByAnswer(
        present=sorted(names["present"]),
        missing=sorted(names["missing"]),
        unknown=sorted(names["unknown"]),
    )


def limited_to_one_query(paths: Iterable[str]) -> tuple[str, ...]:
    """Return the first distinct paths, as many as a node accepts in one query."""
    asked = [*dict.fromkeys(paths)][:MOST_PATHS]
    while sum(map(len, asked)) > MOST_CHARACTERS:
        asked.pop()
    return tuple(asked)


def _has_tasks(spec: ServiceSpec) -> bool:
    return bool(spec.total_completions if spec.mode_name == "replicated-job" else spec.replicas)


def _paths_of(spec: ServiceSpec, volumes: VolumePlaces) -> Iterator[tuple[str, str]]:
    """Yield the paths without which the engine starts no container, with their members."""
    for number, mount in enumerate(mounts_of(spec.task_template)):
        is_created = mount.bind_options is not None and mount.bind_options.create_mountpoint
        if mount.type == "bind" and not is_created and "{{" not in mount.source:
            yield mount.source, f"{CONTAINER}.Mounts[{number}]"
        driver = mount.volume_options.driver_config if mount.volume_options else None
        options: Mapping[str, str] = {}
        if driver and driver.name in {"", "local"}:
            options = driver.options or {}
        is_bind = "bind" in options.get("o", "") and options.get("device", "").startswith("/")
        if is_bind and not volumes.reported_on(mount.source):  # an existing volume ignores them
            member = f"{CONTAINER}.Mounts[{number}].VolumeOptions.DriverConfig.Options.device"
            yield options["device"], member
    container = extensions_of(spec.task_template).container
    for number, device in enumerate(container.devices):
        is_ignored = container.privileged and device.target in {"", device.source}
        if device.source.startswith("/") and not is_ignored:
            yield device.source, f"{PLACE}.container.devices[{number}]"


def _device_member(spec: ServiceSpec) -> str:
    """Return the member that asks for declared devices, "" if there is none."""
    resources = spec.task_template.resources
    if extensions_of(spec.task_template).container.device_requests:
        return f"{PLACE}.container.device_requests"
    if resources and resources.reservations and resources.reservations.generic_resources:
        return "TaskTemplate.Resources.Reservations.GenericResources"
    return ""
