"""Warns where storage keeps a service from doing what its spec says.

Deployments, rollbacks and changes of single services return these warnings. A change that would
lose data is refused instead (`cluster.commands.guard`).
"""

from collections.abc import Iterator

from cluster.locality.databases import may_be_database
from cluster.locality.places import VolumePlaces
from cluster.locality.storage import (
    has_storage_of_slots,
    may_have_storage,
)
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.tasks.anonymous_volumes import anonymous_mounts
from cluster.model.tasks.volume_mounts import is_single
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState


def spec_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield a sentence for each way in which storage keeps a stored spec from doing as it says."""
    service = state.service_by_name(spec.name)
    if service is None or spec.is_global or not may_have_storage(service):
        return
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
    text = (
        f"service {service.spec.name} is updated stop-first,{downtime} although it asks for "
        f"start-first: two tasks must not use its data ({', '.join(names)}) at once"
    )
    if may_be_database(state, service.spec):
        yield text
        return
    way_out = "use a volume with `x-stack: {shared: true}`"
    if anonymous := [one.mount.target for one in uses if one.is_anonymous]:
        way_out = f"mount a named volume with `x-stack: {{shared: true}}` at {', '.join(anonymous)}"
    yield f"{text}. If they may, as with uploads, {way_out}"


def _replicas_without_data(state: ClusterState, service: Service) -> Iterator[str]:
    """Warn that further replicas lack what the present ones have written to an image's VOLUME."""
    slots = service.anonymous_targets.keys()
    tasks = state.tasks_of_service(service.id) if slots else []
    if service.spec.replicas <= len({*slots, *(task.slot for task in tasks if task.is_wanted)}):
        return
    targets = sorted({mount.target for slot in slots for mount in anonymous_mounts(service, slot)})
    if not targets or has_storage_of_slots(service):
        return
    text = (
        f"the new replicas of service {service.spec.name} start without what it has written to"
        f" {', '.join(targets)}, as each has an anonymous volume of its own there"
    )
    if may_be_database(state, service.spec):
        yield f"{text}. They are separate databases, unless they replicate each other"
    else:
        yield f"{text}. If they need the same files, such as the keys of logins, name the volume"
