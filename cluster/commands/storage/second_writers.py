"""Keeps a renamed service from writing to its storage beside the service that it replaces.

The managers cannot see a rename. They see a service that begins to write to the storage of an old
one, which the compose files no longer name (an "unnamed" service). `stacks` removes the old one in
the same transaction if it is to be pruned, and else the guard refuses (`guard.added_writers`). The
scheduler lets the new task wait until the old one has stopped.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.locality.storage import PathIndex, Storage, uses_of
from cluster.model.ids import ServiceId
from cluster.model.meta import Meta
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import StackRevision, stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import has_own_data, is_temporary, mounts_of, slots_of
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import may_hold_data, normal_path
from stack.engine_api.rollout_rules import PRUNED

_COMPARED_SLOTS: Final = 32  # a spec that is not checked yet may ask for any number


class SecondWriter(NamedTuple):
    """Storage of an `old` service to which a `new` one begins to write."""

    old: Service
    new: str
    storage: Storage

    def __str__(self) -> str:
        """Describe the two writers for users."""
        return f"services {self.old.spec.name} and {self.new} both write to {self.storage}"


def second_writers(
    state: ClusterState,
    unnamed: Collection[Service],
    specs: Iterable[ServiceSpec],
    counts: Callable[[ServiceSpec, ServiceSpec], bool] = lambda _old, _new: True,
) -> Iterator[SecondWriter]:
    """Yield each unnamed service beside which one with these specs would begin to write.

    `counts` says whether a pair of an old and a new spec is of interest.
    """
    if not unnamed:
        return
    gained = PathIndex((storage, spec) for spec in specs for storage in _gained(state, spec))
    for old in (one for one in unnamed if not _has_ended(state, one)):
        written = sorted(_written_now(state, old))
        pairs = ((storage, spec) for storage in written for spec in gained.each(storage))
        for storage, spec in pairs:
            if counts(old.spec, spec):
                yield SecondWriter(old, spec.name, storage)
                break


def half_renamed(revisions: Sequence[StackRevision], number: int) -> str:
    """Return the two writers of a revision from the middle of a rename; "" for any other.

    Earlier releases started the new service, recorded that, and only then pruned the old one.
    """
    by_number = {one.number: one for one in revisions}
    former = by_number.get(number - 1)
    revision = by_number.get(number)
    after = by_number.get(number + 1)
    if former is None or revision is None or after is None or after.message != PRUNED:
        return ""
    kept = {spec.name for spec in after.services}
    known = {spec.name: written_by(_stand_in(spec)) for spec in former.services}
    pruned = {name: written for name, written in known.items() if name not in kept}
    staying = [spec for spec in revision.services if spec.name in kept]
    pruned_names = [spec.name for spec in revision.services if spec.name in pruned]
    for spec in staying:
        newly_written = written_by(_stand_in(spec)) - known.get(spec.name, set())
        for storage in sorted(newly_written):
            for old in pruned_names:
                if any(map(storage.overlaps, pruned[old])):
                    return f"services {old} and {spec.name} both write to {storage}"
    return ""


def written_by(service: Service) -> set[Storage]:
    """Return the lasting storage that a service writes to, or would if it were scaled up.

    This includes the data that the service keeps on one node, and also storage that all nodes have:
    network file systems, and paths that are the same everywhere.
    """
    spec = service.spec
    slots = slots_of(service)[:_COMPARED_SLOTS]
    uses = (use for slot in slots for use in uses_of(service, slot))
    found = {use.storage for use in uses if use.is_written and use.storage.kind != "temporary"}
    for mount in mounts_of(spec.task_template):
        if mount.read_only or not mount.source or "{{" in mount.source:
            continue
        if mount.type == "bind":
            path = normal_path(mount.source)
            if may_hold_data(path):
                found.add(Storage("path", path, stack_of(spec.labels)))
        elif mount.type == "volume" and not has_own_data(mount) and not is_temporary(mount):
            found.add(Storage("volume", mount.source))
    return found


def unnamed_services(state: ClusterState, stack: str, named: Collection[str]) -> list[Service]:
    """Return the services of a stack that have none of these names."""
    return [one for one in state.services.find("stack", stack) if one.spec.name not in named]


def _gained(state: ClusterState, spec: ServiceSpec) -> list[Storage]:
    """Return the storage that a service would write to with a spec, and does not yet."""
    present = state.service_by_name(spec.name)
    known = PathIndex((one, one) for one in (written_by(present) if present else ()))
    return [one for one in sorted(written_by(_stand_in(spec, present))) if not known.find(one)]


def _written_now(state: ClusterState, service: Service) -> set[Storage]:
    """Return what a service writes to, also with tasks that an update has not replaced yet."""
    tasks = state.tasks_of_service(service.id)
    templates = {task.spec_version: task.spec for task in tasks if task.is_active}
    specs = (replace(service.spec, task_template=one) for one in templates.values())
    return written_by(service).union(*(written_by(_stand_in(spec, service)) for spec in specs))


def _has_ended(state: ClusterState, service: Service) -> bool:
    """Whether a service has completed, and nothing starts it again."""
    tasks = state.tasks_of_service(service.id)
    is_done = any(task.status.state is TaskState.COMPLETE for task in tasks)
    return is_done and service.timetable is None and not any(task.is_active for task in tasks)


def _stand_in(spec: ServiceSpec, present: Service | None = None) -> Service:
    """Return a stand-in for a service with this spec, with the ID of the `present` one."""
    service_id = present.id if present is not None else ServiceId("new")
    return Service(id=service_id, meta=Meta(), spec=spec, spec_version=0, follows_storage=True)
