"""Finds the written data that a changed service would no longer see, although no mount of it goes.

A new mount may lie over the data, or the program may look for it under another host name. The data
may also be in an anonymous volume that stays behind.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from cluster.commands.guard.former_services import FormerServices
from cluster.commands.guard.left_data import is_for_logs
from cluster.commands.guard.mounted_data import (
    has_written_data,
    image_name,
    is_written,
    loss_of,
    mount_over,
    mounted_in,
    program_of,
)
from cluster.commands.guard.service_change import ServiceChange
from cluster.locality.storage import Storage
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import has_own_data, is_of_path, mounts_of
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, TARGET_LABEL, is_anonymous
from stack.engine_api.host_names import is_generated
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.losses import Loss

_Targets = Mapping[str, str]
"""The normal path in the container of each written anonymous volume of a service, by its name."""


def hidden_data(change: ServiceChange) -> Iterator[Loss]:
    """Yield a loss for each volume or path with data that its service would no longer see."""
    formers = FormerServices(change)
    anonymous = _written_anonymous(change.state)
    given_up = [one for one in formers.given_up() if one.spec.name in anonymous]
    for service in change.services:
        former = formers.of(service)
        own = anonymous.get(service.spec.name, {})
        if former is not None and former.spec == service.spec:
            continue
        yield from _below_new_mounts(service, former, own)
        if former is None:
            for old in given_up:
                yield from _left_by_rename(old, service, anonymous[old.spec.name])
            continue
        yield from _within_volumes(change.before, former, service)
        yield from _under_other_host_name(change.before, former, service, own)


def _written_anonymous(state: ClusterState) -> Mapping[str, _Targets]:
    """Return the anonymous volumes that may have data, by the name of their service."""
    found = defaultdict[str, dict[str, str]](dict)
    for node in state.nodes:
        for volume in node.volumes or ():
            if is_written(volume) and is_anonymous(volume.name, volume.labels):
                target = normal_path(volume.labels.get(TARGET_LABEL, ""))
                found[volume.labels[SERVICE_LABEL]][volume.name] = target
    return dict(found)


def _below_new_mounts(service: Service, former: Service | None, own: _Targets) -> Iterator[Loss]:
    """Yield the anonymous volumes at or within which a service gets a mount."""
    had = {normal_path(one.target) for one in _named_mounts(former)}
    new = [one for one in _named_mounts(service) if normal_path(one.target) not in had]
    for name, target in sorted(own.items()):
        if target in had:  # it was hidden before
            continue
        for mount in new:
            mounted_at = normal_path(mount.target)
            if not is_within(mounted_at, target) or mount.source == name or is_for_logs(mounted_at):
                continue
            # The data of a new service comes from a migration or a copy, which had the mount too.
            if mounted_at == target or (former is not None and _is_for_data(mount)):
                text = _hiding_text(service, name, mount, is_whole=mounted_at == target)
                yield Loss("data", name, text, (target,))


def _left_by_rename(old: Service, new: Service, of_old: _Targets) -> Iterator[Loss]:
    """Yield the anonymous volumes of `old`, if `new` is that service under another name."""
    if (image_name(old.spec), program_of(old.spec)) != (image_name(new.spec), program_of(new.spec)):
        return
    hidden = {normal_path(one.target) for one in _named_mounts(old)}
    taken = {one.source for one in _named_mounts(new)}
    for name, target in sorted(of_old.items()):
        if target not in hidden and name not in taken and not is_for_logs(target):
            text = (
                f"service {new.spec.name} does not get the data of service {old.spec.name} at"
                f" {target}, which stays in the anonymous volume {name}. To keep using it, keep the"
                " name of the service"
            )
            yield Loss("data", name, text, (target,))


def _within_volumes(before: ClusterState, old: Service, new: Service) -> Iterator[Loss]:
    """Yield the named volumes within which a service gets another one."""
    had = mounted_in(old)
    kept = mounted_in(new)
    for inner in kept:
        outer = mount_over(had, inner.target)
        if outer is None or outer.target == inner.target or is_for_logs(inner.target):
            continue
        is_kept = any(one.storage == outer.storage for one in kept)
        is_named = has_own_data(outer.mount) and not is_of_path(outer.mount)
        is_hiding = is_kept and is_named and _is_for_data(inner.mount)
        if is_hiding and has_written_data(before, old, outer):
            text = _hiding_text(new, outer.storage.name, inner.mount, is_whole=False)
            yield loss_of("data", old, outer.storage, text)


def _under_other_host_name(
    before: ClusterState, old: Service, new: Service, own: _Targets
) -> Iterator[Loss]:
    """Yield the data on which a change of ``hostname`` gives a service another name."""
    host_name = old.spec.task_template.container.hostname
    new_name = new.spec.task_template.container.hostname
    if new.spec.is_job or host_name == new_name:
        return
    if not host_name and is_generated(new_name):  # the file writes down the name that it has had
        return
    kept = {one.storage for one in mounted_in(new)}
    had = (one for one in mounted_in(old) if one.storage in kept and not is_for_logs(one.target))
    data = [one.storage for one in had if has_written_data(before, old, one)]
    hidden = {normal_path(one.target) for one in _named_mounts(old)}
    data += (Storage("volume", name) for name in sorted(own) if own[name] not in hidden)
    if data:
        text = (
            f"service {new.spec.name} gets another host name, under which programs such as RabbitMQ"
            f" do not find their data in {data[0]}. To keep the name, leave `hostname` as it was"
        )
        yield loss_of("data", old, data[0], text)


def _named_mounts(service: Service | None) -> Sequence[Mount]:
    mounts = mounts_of(service.spec.task_template) if service is not None else ()
    return [one for one in mounts if one.source or one.type != "volume"]


def _is_for_data(mount: Mount) -> bool:
    """Whether a mount is meant for data, unlike a settings file mounted into a data directory."""
    is_part = mount.volume_options is not None and bool(mount.volume_options.subpath)
    return has_own_data(mount) and not is_part and not mount.read_only


def _hiding_text(service: Service, volume: str, mount: Mount, *, is_whole: bool) -> str:
    name = service.spec.name
    save = f"`stack volume save {volume} -o data.tar`"
    if not is_whole:
        return (
            f"the new mount at {mount.target} hides what service {name} may have written there,"
            f" which stays in volume {volume}. To copy it over, begin with {save}"
        )
    text = (
        f"the new mount at {mount.target} hides the data of service {name}, which stays in the"
        f" anonymous volume {volume}"
    )
    if not has_own_data(mount) or "{{" in mount.source:
        return f"{text}. To copy it over, begin with {save}"
    load = f"`stack volume load {mount.source} -i data.tar`"
    return f"{text}. To bring it over, run {save} and {load} right after this change"
