"""Warns where storage keeps a service from doing what its spec says.

Deployments, rollbacks and changes of single services return these warnings. A change that would
lose data is refused instead (`cluster.commands.guard`).
"""

from collections.abc import Iterator

from cluster.locality.places import VolumePlaces, suits
from cluster.locality.renewal import is_renewable
from cluster.locality.storage import (
    has_storage_of_slots,
    may_have_storage,
    uses_of,
)
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.tasks.anonymous_volumes import anonymous_mounts
from cluster.model.tasks.volume_mounts import is_single, mounts_of
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.phrases import NOT_SHARED


def spec_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield a sentence for each way in which storage keeps a stored spec from doing as it says."""
    service = state.service_by_name(spec.name)
    if service is None or spec.is_global or not may_have_storage(service):
        return
    yield from unshared_volumes(state, spec)
    yield from _replicas_without_data(state, service)
    policies = (spec.update_config, spec.rollback_config)
    if any(one is not None and one.order == "start-first" for one in policies):
        yield from _not_start_first(state, service)


def _not_start_first(state: ClusterState, service: Service) -> Iterator[str]:
    uses = VolumePlaces(state, Timestamp(0)).exclusive_uses(service)
    if not uses:
        return
    names = dict.fromkeys(str(one.storage) for one in uses)
    downtime = " with downtime," if is_single(service.spec) else ""
    way_out = "use a volume with `x-stack: {shared: true}`"
    if anonymous := [one.mount.target for one in uses if one.is_anonymous]:
        way_out = f"mount a named volume with `x-stack: {{shared: true}}` at {', '.join(anonymous)}"
    yield (
        f"service {service.spec.name} is updated stop-first,{downtime} although it asks for "
        f"start-first: two tasks must not use its data ({', '.join(names)}) at once. If they "
        f"may, as with uploads, {way_out}"
    )


def _replicas_without_data(state: ClusterState, service: Service) -> Iterator[str]:
    """Warn that further replicas lack what the present ones have written to an image's VOLUME."""
    slots = service.anonymous_targets.keys()
    tasks = state.tasks_of_service(service.id) if slots else []
    if service.spec.replicas <= len({*slots, *(task.slot for task in tasks if task.is_wanted)}):
        return
    targets = sorted({mount.target for slot in slots for mount in anonymous_mounts(service, slot)})
    if targets and not has_storage_of_slots(service):
        yield (
            f"the new replicas of service {service.spec.name} start without what it has written to"
            f" {', '.join(targets)}, as each has an anonymous volume of its own there. If they need"
            " the same files, such as the keys of logins, mount a named volume with"
            " `x-stack: {shared: true}` there"
        )


def unshared_volumes(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield a sentence for each volume of which the replicas of a stored spec get several."""
    service = state.service_by_name(spec.name)
    if service is None or spec.is_global or not mounts_of(spec.task_template):
        return
    if is_single(spec) or _is_pinned(state, spec):
        return
    for use in uses_of(service):
        is_on_each_node = use.storage.kind == "volume" and not use.is_binding
        if is_on_each_node and not is_renewable(state, use.storage.name):
            yield (
                f"the tasks of service {spec.name} {NOT_SHARED} {use.storage}: each node has its"
                " own, which starts empty. If they need the same data, run one task, or keep all"
                " on one node with `x-stack: {shared: true}` at the volume"
            )


def _is_pinned(state: ClusterState, spec: ServiceSpec) -> bool:
    """Whether a service has placement constraints, and exactly one node suits it."""
    placement = spec.task_template.placement
    template = spec.task_template
    is_constrained = placement is not None and bool(placement.constraints)
    return is_constrained and sum(suits(template, node) for node in state.nodes) == 1
