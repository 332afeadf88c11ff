"""Finds the volumes whose data a task needs, from its mounts."""

import contextlib
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain, count, islice
from typing import Final, NamedTuple

from cluster.errors import InvalidArgument
from cluster.model.abort_flag import abort_if_asked
from cluster.model.placement import Placement
from cluster.model.services.container import Mount
from cluster.model.services.service import Service, ServiceSpec, TaskSpec
from cluster.model.spec_struct import Labels
from cluster.model.tasks.anonymous_volumes import anonymous_mounts, anonymous_mounts_of
from cluster.model.tasks.hooks import runs_of, step_spec
from cluster.model.volumes.volume import LOCAL_DRIVERS, is_own
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.well_known import SCRATCH, SHARED, VOLUME_LABEL

# `stack` starts faster without these imports.
lazy from cluster.model.nodes.node import Node, NodeDescription
lazy from cluster.model.tasks.task import Task
lazy from cluster.model.tasks.task_templates import NAMES, fill, task_data

_SIMPLE: Final = re.compile(r"\{\{ *(\.Task\.Slot|\.Service\.Name|\.Service\.ID) *\}\}")


class MountedVolume(NamedTuple):
    """A volume whose data a task expects; `is_of_slot` if its name contains the slot's number."""

    name: str
    is_of_slot: bool


def mounted_volumes(
    mounts: Iterable[Mount], *, slot: int, service_id: str, service_name: str, labels: Labels
) -> Iterator[MountedVolume]:
    """Yield the named local volumes among the mounts of a task; not those that may begin empty.

    Names that depend on the node or the single task are left out, as each node or task then has its
    own volume. `labels` are those of the service.
    """
    for mount in filter(has_own_data, mounts):
        found = lasting_name(
            mount.source, slot=slot, service_id=service_id, service_name=service_name, labels=labels
        )
        if found is not None:
            yield found


def lasting_name(
    source: str, *, slot: int, service_id: str, service_name: str, labels: Labels
) -> MountedVolume | None:
    """Expand a mount's source; None if the name depends on the node or on the single task."""
    if "{{" not in source:
        return MountedVolume(source, is_of_slot=False)
    values = {".Service.ID": service_id, ".Service.Name": service_name, ".Task.Slot": str(slot)}
    return _simple_name(source, values) or _general_name(source, values, labels)


def _simple_name(source: str, values: Mapping[str, str]) -> MountedVolume | None:
    """Fill a template that only names what is known, which is much faster than Go's rules."""
    name = _SIMPLE.sub(lambda match: values[match[1]], source)
    return None if "{{" in name else MountedVolume(name, is_of_slot=".Task.Slot" in source)


def _general_name(source: str, values: Mapping[str, str], labels: Labels) -> MountedVolume | None:
    """Fill any template; None if the name depends on the node or on the single task.

    What a name depends on is found by trial: by whether it changes with those values.
    """
    other_slot = {".Task.Slot": values[".Task.Slot"] + "0"}
    name = _filled(source, values, labels, unknown="a")
    name_on_other_node = _filled(source, values, labels, unknown="b")
    name_in_other_slot = _filled(source, {**values, **other_slot}, labels, unknown="a")
    if not name or name != name_on_other_node:
        return None
    return MountedVolume(name, is_of_slot=name != name_in_other_slot)


def has_volumes(task: Task) -> bool:
    """Whether a task may have named volumes."""
    return any(mount.type == "volume" and mount.source for mount in mounts_of(task.spec))


def volumes_of(task: Task, only: Mount | None = None) -> Iterator[MountedVolume]:
    """Yield the volumes of a task, or that of `only` one mount; see `mounted_volumes`."""
    return mounted_volumes(
        (*mounts_of(task.spec), *anonymous_mounts_of(task)) if only is None else (only,),
        slot=task.slot,
        service_id=task.service_id,
        service_name=task.service_name,
        labels=task.service_labels,
    )


def volumes_of_service(service: Service) -> frozenset[str]:
    """Return the names of a service's local volumes, for each of its slots.

    A service that is scaled to 0 still needs the volumes of its first slot.
    """
    slots = slots_of(service)
    return frozenset(volume.name for slot in slots for volume in volumes_of_slot(service, slot))


def slots_of(service: Service) -> Sequence[int]:
    """Return the slots whose storage may differ, judged by the service alone; at least one.

    If all slots have the same storage, slot 1 stands for all. A stopped service counts with the
    replicas that it had before.
    """
    spec = service.spec
    if spec.is_global or not (service.anonymous_targets or _has_templates(spec)):
        return (1,)
    number = max(1, spec.replicas_when_started)
    if not service.anonymous_targets:
        return range(1, number + 1)
    return sorted(islice(slot_order(service), number))


def slot_order(service: Service) -> Iterator[int]:
    """Yield all slots in the order in which they get tasks.

    Those with data in anonymous volumes come first, unless the spec names storage by the slot.
    """
    first = () if _has_templates(service.spec) else service.anonymous_targets
    return chain(sorted(first), (slot for slot in count(1) if slot not in first))


def volumes_of_slot(service: Service, slot: int) -> Iterator[MountedVolume]:
    """Yield the local volumes of a service's slot, which need not have a task."""
    spec = service.spec
    return mounted_volumes(
        (*mounts_of(spec.task_template), *anonymous_mounts(service, slot)),
        slot=slot,
        service_id=service.id,
        service_name=spec.name,
        labels=spec.labels,
    )


def all_volume_names(service: Service, places: Collection[tuple[Node, int]]) -> Iterator[str]:
    """Yield all named volumes of a service and its steps, also those that bind no task.

    Templates are filled for each of `places`: a node, and a slot that is 0 for a global service.
    """
    spec = service.spec
    sources = {
        mount.source
        for run in runs_of(spec)
        for mount in mounts_of(run.spec.task_template)
        if mount.type == "volume" and mount.source
    }
    templates = {source for source in sources if "{{" in source}
    yield from sources - templates
    if not templates:
        return
    for node, slot in places:
        platform = (node.description or NodeDescription()).platform
        values = {
            ".Service.ID": service.id,
            ".Service.Name": spec.name,
            ".Task.Slot": str(slot or node.id),
            ".Node.ID": node.id,
            ".Node.Hostname": node.hostname,
            ".Node.Platform.OS": platform.os,
            ".Node.Platform.Architecture": platform.architecture,
        }
        yield from (_filled(source, values, spec.labels) for source in templates)


def is_single(service: ServiceSpec) -> bool:
    """Whether a service has at most one task, unless it is global."""
    return (service.total_completions if service.is_job else service.replicas) <= 1


def has_replicas(service: ServiceSpec) -> bool:
    """Whether a service that is not global has several tasks, at least once it is started."""
    return not service.is_global and (service.replicas_when_started > 1 or not is_single(service))


def mounts_of(spec: TaskSpec) -> tuple[Mount, ...]:
    """Return the mounts of a task's container."""
    return spec.container_spec.mounts if spec.container_spec is not None else ()


def all_mounts(spec: TaskSpec) -> tuple[Mount, ...]:
    """Return the mounts of a task's container, then those that only its `pre_start` steps have."""
    abort_if_asked()
    found = mounts_of(spec)
    if spec.extensions is None:
        return found
    for step in spec.extensions.pre_start:
        with contextlib.suppress(InvalidArgument):  # the executor reports it
            known = {mount.source for mount in found}
            found += tuple(m for m in mounts_of(step_spec(spec, step)) if m.source not in known)
    return found


def has_own_data(mount: Mount) -> bool:
    """Whether a mount is of a named volume whose data is on one node, and must not be lost."""
    if mount.type != "volume" or not mount.source:
        return False
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    return _role(mount) != SCRATCH and (driver is None or is_own(driver.name, driver.options))


def is_temporary(mount: Mount) -> bool:
    """Whether a mount is of a named volume that is on one node, but may begin empty."""
    if mount.type != "volume" or not mount.source or mount.volume_options is None:
        return False
    driver = mount.volume_options.driver_config
    if driver is None or is_own(driver.name, driver.options):
        return _role(mount) == SCRATCH
    return driver.name in LOCAL_DRIVERS and (driver.options or {}).get("type") == "tmpfs"


def is_shared(mount: Mount) -> bool:
    """Whether a single replica may use this volume beside its replacement."""
    return _role(mount) == SHARED


def is_of_path(mount: Mount) -> bool:
    """Whether a mount is of a volume that stands for a path of the project."""
    return has_own_data(mount) and PATH_LABEL in _labels(mount)


def may_share_storage(spec: ServiceSpec, former: Service | None) -> bool:
    """Whether the replicas of a new spec use one copy of each volume and path.

    They do, unless they have had a copy on each node so far (`cluster.locality.replicas`).
    """
    if spec.is_global or not all_mounts(spec.task_template):
        return False
    return former is None or not may_be_spread(former)


def may_be_spread(service: Service) -> bool:
    """Whether a service has mounts of which its replicas use, or have used, each node's copy."""
    spec = service.spec
    if service.shares_storage or not all_mounts(spec.task_template):
        return False
    return has_replicas(spec) or not spec.replicas_when_started


def limit_per_node(spec: ServiceSpec) -> str:
    """Return the setting that keeps the tasks of a service from fitting one node; "" for none."""
    tasks = spec.max_concurrent if spec.is_job else spec.replicas_when_started
    most = (spec.task_template.placement or Placement()).max_replicas
    if 0 < most < tasks:  # 0 stands for no limit
        return f"max_replicas_per_node: {most}"
    for port in spec.ports if tasks > 1 else ():
        if port.publish_mode == "host" and port.published_port:
            return f"mode: host of port {port.published_port}"
    return ""


def _has_templates(spec: ServiceSpec) -> bool:
    return any("{{" in mount.source for mount in all_mounts(spec.task_template))


def _role(mount: Mount) -> str:
    """Return what the volume's label declares it to be, such as `SCRATCH` or `SHARED`."""
    return _labels(mount).get(VOLUME_LABEL, "")


def _labels(mount: Mount) -> Labels:
    return (mount.volume_options.labels if mount.volume_options is not None else None) or {}


def _filled(source: str, values: Mapping[str, str], labels: Labels, unknown: str = "") -> str:
    """Fill a template; `unknown` stands for the names that have none of the `values`."""
    all_values = {**dict.fromkeys(NAMES, unknown), **values}
    try:
        return fill(source, "volume", task_data(all_values, labels))
    except InvalidArgument:
        return ""  # the executor reports it
