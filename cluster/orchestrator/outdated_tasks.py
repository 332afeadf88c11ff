"""Finds the tasks that a change of their service's spec has outdated.

Every change of the spec creates a new spec version, but most changes keep the tasks: labels, the
number of replicas, update and rollback policies, and constraints that the task's node still meets.
A task is outdated when the spec it was created from differs, or when a dependency with ``restart``
was updated after the task was created, or when it has completed and its service has lost
`MAY_COMPLETE_LABEL`, which lets a task exit with 0 without being replaced.
"""

import contextlib
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from cluster.model.nodes.constraint import node_fits
from cluster.model.placement import Placement
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import BACKUPS_LABEL, POLICY_LABELS, defaults_in, policy_in
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.rollout_rules import COMPLETED_FOR_GOOD
from stack.engine_api.well_known import MAY_COMPLETE_LABEL


class OutdatedCheck:
    """Checks whether a task of one service must be replaced because the spec has changed.

    Tasks of one spec version are alike, so each version is compared once.
    """

    def __init__(self, state: ClusterState, service: Service) -> None:
        self._state = state
        self._service = service
        self._by_version: dict[int, _Difference] = {}
        self._may_complete = MAY_COMPLETE_LABEL in service.spec.labels
        self._updated_at = _dependencies_updated_at(state, service)

    def __call__(self, task: Task) -> bool:
        """Whether the task must be replaced."""
        if task.meta.created_at < self._updated_at:
            return True
        if task.spec_version < self._service.skipped_version:
            return True  # a restore may have undone the work of a job whose release went back
        if task.spec_version == self._service.spec_version:
            return False
        if task.status.message == COMPLETED_FOR_GOOD and not self._may_complete:
            return True
        if task.spec_version not in self._by_version:
            self._by_version[task.spec_version] = _difference(task, self._service)
        difference = self._by_version[task.spec_version]
        if difference == "placement":
            return not self._node_still_fits(task)
        return difference == "material"

    def _node_still_fits(self, task: Task) -> bool:
        # a task without a node is cheap to replace
        node = self._state.node(task.node_id) if task.node_id else None
        placement = self._service.spec.task_template.placement or Placement()
        return node is not None and node_fits(placement.constraints, node)


def present_tasks(state: ClusterState, service: Service) -> list[Task]:
    """Return the tasks of a service's current spec, or of a job's current iteration."""
    tasks = state.tasks_of_service(service.id)
    if service.spec.is_job:
        return [task for task in tasks if task.job_iteration == service.job_iteration]
    is_outdated = OutdatedCheck(state, service)
    return [task for task in tasks if not is_outdated(task)]


def _dependencies_updated_at(state: ClusterState, service: Service) -> Timestamp:
    """Return when a dependency with ``restart`` was last updated; 0 for never."""
    times = [Timestamp(0)]
    for name, dependency in dependencies_of(service.spec.labels).items():
        other = state.service_by_name(name) if dependency.restart else None
        if other is not None and other.update_status is not None:
            times.append(other.update_status.started_at)
    return max(times)


_Difference = Literal["none", "placement", "material"]


def _difference(task: Task, service: Service) -> _Difference:
    old = task.spec
    new = service.spec.task_template
    if not _is_same(
        _part_for_tasks(task.endpoint_spec), _part_for_tasks(service.spec.endpoint_spec)
    ):
        return "material"
    lease_s = defaults_in(service.spec.labels).failover_after_s
    had_lease_s = defaults_in(task.service_labels).failover_after_s
    if lease_s != had_lease_s and (service.anonymous_targets or had_lease_s):
        return "material"  # as for the `failover_after` of a mount
    if _is_same(old, new):
        return "none"
    is_moved = _is_same(replace(old, placement=None), replace(new, placement=None))
    return "placement" if is_moved else "material"


def _part_for_tasks(endpoint: EndpointSpec | None) -> EndpointSpec:
    """Return the part of an endpoint spec that tasks depend on.

    For ingress ports it only matters whether there are any: the load balancers forward them, and
    the tasks do not know their numbers.
    """
    if endpoint is None:
        return EndpointSpec()
    on_node = [port for port in endpoint.ports if port.publish_mode == "host"]
    if len(on_node) < len(endpoint.ports):
        on_node.append(PortConfig(publish_mode="ingress"))
    return replace(endpoint, ports=tuple(on_node))


def _is_same(old: msgspec.Struct, new: msgspec.Struct | None) -> bool:
    """Whether two specs mean the same: clients differ in whether they send empty members."""
    return old == new or _without_empty(msgspec.to_builtins(old)) == _without_empty(
        msgspec.to_builtins(new)
    )


def _without_empty(value: Any) -> Any:
    """Return a spec as plain data without its empty maps, lists and strings; None if it is empty.

    The names in references to secrets and configs are left out: the ID identifies them, and the
    name may have moved to another version. The backup policy is left out too, because only the
    leader acts on it. The exception is `failover_after`: with it a container needs a lease, the
    leader's time-limited permission to write, from its start.
    """
    match value:
        case dict():
            named = {"SecretID": "SecretName", "ConfigID": "ConfigName"}
            names = {name for key, name in named.items() if value.get(key)} | POLICY_LABELS
            kept = {k: _without_empty(member) for k, member in value.items() if k not in names}
            if BACKUPS_LABEL in value:
                with contextlib.suppress(msgspec.DecodeError):  # no mount's label
                    kept[BACKUPS_LABEL] = policy_in(value).failover_after_s or None
            return {key: member for key, member in kept.items() if member is not None} or None
        case list() | tuple():
            return [_without_empty(member) for member in value] or None
        case "":
            return None
        case _:
            return value
