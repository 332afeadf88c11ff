"""Warns where a service will not find the data that its user expects.

`spec_warnings` looks at a spec alone, and `change_warnings` compares it with the spec that it
replaces. Deployments, rollbacks and changes of single services return both kinds of warning.
`second_writers` finds the cases that are refused.

A target is the path of a mount inside the container. A fill (`VolumeFill`) describes a volume that
stands for a path of the project. Such a volume may take over the data of an earlier bind mount.
"""

import functools
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from cluster.commands.storage.hidden_copies import hidden_copies
from cluster.commands.storage.second_writers import written_by
from cluster.commands.storage.unused_data import hidden_volumes, unused_backups
from cluster.locality.homes import home_node, homes_of
from cluster.locality.places import VolumePlaces, suits
from cluster.locality.renewal import is_dispensable, is_renewable
from cluster.locality.storage import (
    Storage,
    Use,
    has_storage_of_slots,
    may_have_storage,
    storage_map,
    uses_of,
)
from cluster.model.ids import ServiceId
from cluster.model.meta import Meta
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import archived_name, stack_of
from cluster.model.tasks.anonymous_volumes import anonymous_mounts
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.host_names import data_mounts
from cluster.model.tasks.volume_mounts import is_single, mounts_of
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.host_paths import held_paths_in, is_within, normal_path
from stack.engine_api.path_records import PathRecord
from stack.engine_api.phrases import NOT_SHARED
from stack.engine_api.project_files import shown_path

_MOST_REPLACED = 5  # how many unnamed services with the same mount target are compared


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


def change_warnings(
    before: ClusterState,
    state: ClusterState,
    names: Iterable[str],
    unnamed: Collection[Service] | None = None,
) -> Iterator[str]:
    """Yield a sentence for each mount with which the named services get other data than `before`.

    A new service may replace one of the `unnamed` ones, which the compose files or the revision no
    longer have. If `unnamed` is None, a new service may be a second copy of any service of its
    stack. A stack that was removed is compared with its last revision.
    """
    services = list(filter(None, map(state.service_by_name, names)))
    removed = _removed_services(before, {stack_of(one.spec.labels) for one in services})
    not_back = [one for name, one in removed.items() if state.service_by_name(name) is None]
    replaceable = _writers_by_target((*unnamed, *not_back)) if unnamed is not None else {}

    @functools.cache
    def neighbours(storage: Storage, stack: str) -> list[Service]:
        """Return the services with this storage that a service of `stack` may not know of."""
        users = storage_map(state).group_of(storage).services
        if storage.kind == "volume" and is_renewable(state, storage.name):
            return []
        return [one for one in users if unnamed is None or stack_of(one.spec.labels) != stack]

    for service in services:
        yield from _given_up_anonymous(before, state, service)
        live = before.service_by_name(service.spec.name)
        yield from _other_host_name(service, live)
        if not mounts_of(service.spec.task_template) or (live and live.spec == service.spec):
            continue
        former = live or removed.get(service.spec.name)
        yield from unused_backups(state, service, live)
        yield from hidden_volumes(state, service, former)
        yield from hidden_copies(state, service, live)
        predecessors = [former] if former else _possible_predecessors(service, replaceable)
        for old in predecessors:
            yield from _replaced_storage(state, service, old)
        yield from _other_writers(service, live, neighbours)


def _other_host_name(service: Service, former: Service | None) -> Iterator[str]:
    """Warn if a change of ``hostname`` gives a service another name on the same data."""
    if former is None or service.spec.is_job:
        return
    old = former.spec.task_template
    new = service.spec.task_template
    kept = {one.source for one in data_mounts(old)} & {one.source for one in data_mounts(new)}
    if old.container.hostname != new.container.hostname and (kept or former.anonymous_targets):
        yield (
            f"service {service.spec.name} gets another host name, under which programs such as"
            " RabbitMQ do not find their data: if it starts empty, undo the change of `hostname`"
        )


def _given_up_anonymous(
    before: ClusterState, state: ClusterState, service: Service
) -> Iterator[str]:
    """Warn of the anonymous volumes that a service now leaves on a drained or lost node.

    Until this change, other data or backups have made the service wait for that node.
    """
    recorded = state.cluster.anonymous_volumes if state.cluster is not None else {}
    for name, volume in recorded.items():
        if volume.service != service.spec.name:
            continue
        node = home_node(state, name)
        if node is None or node.keeps_tasks:
            continue
        if is_dispensable(state, name) and not is_dispensable(before, name):
            yield (
                f"service {service.spec.name} no longer waits for {node.shown_name}, and starts on"
                f" another node without the data in its anonymous volume {name}, which is set"
                " aside there: see `stack volume ls`"
            )


def _writers_by_target(services: Iterable[Service]) -> dict[str, list[Service]]:
    """Return for each path in a container the services that write to lasting storage there."""
    writers: dict[str, list[Service]] = {}
    for service in services:
        for target, use in _by_target(service).items():
            if use.is_written:
                writers.setdefault(target, []).append(service)
    return writers


def _possible_predecessors(
    new: Service, writers_by_target: Mapping[str, list[Service]]
) -> list[Service]:
    """Return the services that a new one may replace, since they write at one of its targets."""
    found: dict[ServiceId, Service] = {}
    for target in _by_target(new):
        for old in writers_by_target.get(target, [])[:_MOST_REPLACED]:
            found[old.id] = old
    return list(found.values())


def _removed_services(state: ClusterState, stacks: Iterable[str]) -> dict[str, Service]:
    """Return by name the services in the last revision of each of `stacks` that was removed."""
    found = {}
    for stack in filter(None, stacks):
        revisions = [one for one in state.revisions_of(archived_name(stack)) if one.services]
        if not revisions:
            continue
        for spec in revisions[-1].services:
            found[spec.name] = Service(
                id=ServiceId(spec.name),
                meta=Meta(),
                spec=spec,
                spec_version=1,
                follows_storage=True,
            )
    return found


def _replaced_storage(state: ClusterState, service: Service, old: Service) -> Iterator[str]:
    """Warn of each mount of `service` that takes the place of storage in which `old` has data.

    A mount takes that place if it has the same target, or if it starts empty while the same
    service gives up a target.
    """
    old_uses = _by_target(old)
    new_uses = _by_target(service)
    known = {use.storage for use in old_uses.values()}
    kept = {use.storage for use in new_uses.values()}
    left = {
        target: use.storage
        for target, use in old_uses.items()
        if use.is_written and _is_left_behind(state, use.storage, old, service, kept)
    }
    is_same_service = old.spec.name == service.spec.name
    given_up = [storage for target, storage in left.items() if target not in new_uses]
    recorded = state.cluster.anonymous_volumes.values() if state.cluster is not None else ()
    anonymous = {volume.target for volume in recorded if volume.service == service.spec.name}
    for target, use in new_uses.items():
        new = use.storage
        is_empty = new not in known and not _may_have_data(state, new)
        may_be_moved = is_same_service and is_empty and normal_path(target) not in anonymous
        former = left.get(target)
        if former is None and may_be_moved and given_up:
            former = given_up[0]
        if former is None:
            continue
        is_filled = any(fill.volume == new.name for fill in _fills(service))
        starts_empty = is_empty and not is_filled
        gets = f"starts with an empty {new}" if starts_empty else f"gets {new}"
        owner = "" if is_same_service else f" of service {old.spec.name}"
        text = f"service {service.spec.name} {gets} at {target}; the data{owner} stays in {former}"
        yield text + _advice_to_keep(old, former, starts_empty=starts_empty)


def _advice_to_keep(old: Service, storage: Storage, *, starts_empty: bool) -> str:
    """Return a further sentence on how to go on using the storage of `old`; "" if there is none."""
    old_path = next((fill.path for fill in _fills(old) if fill.volume == storage.name), "")
    if old_path:
        return f". To keep using it, mount {shown_path(old_path)} there, as before"
    if not starts_empty or storage.kind != "volume":  # a path takes no `name`
        return ""
    use = next(use for use in _by_target(old).values() if use.storage == storage)
    source = use.mount.source if use.is_of_slot else storage.name
    if ".Service." in source:  # the same template would give another name
        return ""
    return f". To keep using it, set `name: {source}` at the volume"


def _is_left_behind(
    state: ClusterState, storage: Storage, old: Service, new: Service, kept: Collection[Storage]
) -> bool:
    """Whether storage of the `old` service may have data that the `new` service does not get.

    `kept` is the storage that the new service mounts.
    """
    if storage in kept or not _may_have_data(state, storage):
        return False
    if storage.kind == "path":
        volumes = (fill for fill in _fills(new) if Storage("volume", fill.volume) in kept)
        return not any(_takes_over(state, fill, storage, old) for fill in volumes)
    # No service may mount the volume any more, so `is_renewable` would not know it.
    home = homes_of(state).get(storage.name)
    if home is not None and home.content in {"given", "empty"}:
        return False
    return not any(
        _path_has_data_of(state, path, storage.name) for path in kept if path.kind == "path"
    )


def _takes_over(state: ClusterState, fill: VolumeFill, path: Storage, old: Service) -> bool:
    """Whether the volume of a project's path has taken over a bind mount, or is about to."""
    is_new = not _may_have_data(state, Storage("volume", fill.volume))
    for record in _records_with(state, path):
        if record.kind == "volume" and record.volume == fill.volume:
            return True
        if record.kind == "bind" and record.path == fill.path:
            return is_new  # a dry run, before the volume is made
    # A stack of an earlier release gets its records only after that dry run.
    is_of_project = path.name in held_paths_in(old.spec.labels)
    return is_new and is_of_project and path.name.endswith(f"/{fill.path}")


def _path_has_data_of(state: ClusterState, path: Storage, volume: str) -> bool:
    """Whether a volume has taken over the directory at `path`, and its data is still in there."""
    records = (one for one in _records_with(state, path) if one.volume == volume)
    # A single file is copied, and so counts as left at once.
    return any(one.kind == "volume" and (one.is_file or not one.left_at) for one in records)


def _records_with(state: ClusterState, path: Storage) -> list[PathRecord]:
    """Return the stack's records of project paths whose directory contains `path`."""
    records = state.cluster.project_paths.get(path.stack, ()) if state.cluster else ()
    return [one for one in records if one.directory and is_within(path.name, one.directory)]


def _fills(service: Service) -> tuple[VolumeFill, ...]:
    return extensions_of(service.spec.task_template).container.volume_fills


def _other_writers(
    service: Service,
    former: Service | None,
    neighbours: Callable[[Storage, str], list[Service]],
) -> Iterator[str]:
    """Warn of storage that a service begins to write to while another service writes there.

    `neighbours` returns the users of some storage that the service's author may not know of.
    """
    name = service.spec.name
    stack = stack_of(service.spec.labels)
    known = written_by(former) if former is not None else set()
    mounts = mounts_of(service.spec.task_template)
    is_scaled = former is not None and mounts_of(former.spec.task_template) == mounts
    for storage in sorted(written_by(service) - known):
        for other in neighbours(storage, stack):
            is_outside = stack_of(other.spec.labels) != stack
            if other.id == service.id:
                continue
            # Docker's client creates the services of a file one by one. So a new service is
            # taken for a copy of another in its stack only if both run the same program.
            is_suspect = is_outside or former is not None or _program(other) == _program(service)
            written = written_by(other) if is_suspect else set()
            if storage in written and not (is_scaled and written & known):
                # a deploy token must not learn the names of others
                who = "a service of another stack" if is_outside else f"service {other.spec.name}"
                yield (
                    f"service {name} writes to {storage}, and so does {who}: two writers can "
                    "destroy a database. If one replaces the other, remove the old one"
                )
                break


def _program(service: Service) -> object:
    """Return the image without its digest, the command and the arguments, for comparison."""
    container = service.spec.task_template.container
    return container.image.partition("@")[0], container.command, container.args


def _by_target(service: Service) -> Mapping[str, Use]:
    """Return the lasting storage of the service's own container that its spec names."""
    uses = (use for use in uses_of(service) if use.storage.kind != "temporary")
    return {use.mount.target: use for use in uses if not (use.is_of_step or use.is_anonymous)}


def _may_have_data(state: ClusterState, storage: Storage) -> bool:
    """Whether storage exists on some node; nodes do not report paths."""
    if storage.kind == "path" or storage.name in homes_of(state):
        return True
    return any(one.name == storage.name for node in state.nodes for one in node.volumes or ())


def _is_pinned(state: ClusterState, spec: ServiceSpec) -> bool:
    """Whether a service has placement constraints, and exactly one node suits it."""
    placement = spec.task_template.placement
    template = spec.task_template
    is_constrained = placement is not None and bool(placement.constraints)
    return is_constrained and sum(suits(template, node) for node in state.nodes) == 1
