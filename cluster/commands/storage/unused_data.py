"""Warns of data that exists, but that a changed service will not get.

That is data in backups, or in an anonymous volume below a new mount. `storage_warnings` returns
these warnings with its own.
"""

from collections.abc import Iterator

from cluster.locality.homes import homes_of
from cluster.locality.renewal import is_renewable
from cluster.model.services.container import Mount
from cluster.model.services.cron import time_text
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import has_own_data, mounts_of, volumes_of_service
from cluster.model.volumes.volume import NodeVolume
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, TARGET_LABEL, is_anonymous
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.engine_api.host_paths import is_within, normal_path


def unused_backups(state: ClusterState, service: Service, live: Service | None) -> Iterator[str]:
    """Name the volumes that start empty although they have backups; `live` is what ran before."""
    had = volumes_of_service(live) if live is not None else frozenset()
    offsite = state.cluster.offsite if state.cluster is not None else None
    anonymous = state.cluster.anonymous_volumes if state.cluster is not None else {}
    for name in sorted(volumes_of_service(service).difference(had, anonymous)):
        kept = (one for node in state.nodes.find("copy", name) for one in node.backups)
        usable = [one for one in kept if one.volume == name and not one.is_damaged]
        saved = offsite.saved.get(name) if offsite is not None else None
        has_snapshots = saved is not None and bool(saved.at)
        if not (usable or has_snapshots) or not _starts_empty(state, name):
            continue
        text = f"volume {name} starts empty, although it has"
        if usable:
            newest = max(usable, key=lambda one: one.taken_at)
            yield (
                f"{text} a backup of {time_text(newest.taken_at)}: once its service has started,"
                f" `stack backup restore {name} --id {newest.id[:ID_CHARACTERS]}` brings that back."
                f" If nobody needs it, run `stack backup rm {name}`"
            )
        else:
            yield (
                f"{text} off-site snapshots: once its service has started, choose one of `stack"
                f" backup offsite snapshots {name}`, and run `stack backup restore --offsite {name}"
                " --id ID`"
            )


def hidden_volumes(state: ClusterState, service: Service, former: Service | None) -> Iterator[str]:
    """Name the new mounts that hide what the service has written to an anonymous volume."""
    had = {normal_path(one.target) for one in _named_mounts(former)}
    new = [one for one in _named_mounts(service) if normal_path(one.target) not in had]
    if not new:
        return
    for volume in _written_anonymous(state, service):
        target = normal_path(volume.labels.get(TARGET_LABEL, ""))
        if target in had:  # it was hidden before
            continue
        for mount in new:
            mounted_at = normal_path(mount.target)
            if not is_within(mounted_at, target) or mount.source == volume.name:
                continue
            # The data of a new service comes from a migration or a copy, which had the mount too.
            if mounted_at == target or (former is not None and _is_lasting(state, mount)):
                yield _hidden_volume_warning(service, volume, mount)


def _starts_empty(state: ClusterState, name: str) -> bool:
    """Whether a volume does not exist yet where its tasks will run, and will be created empty."""
    home = homes_of(state).get(name)
    if home is None:
        return not any(node.has_volume(name) for node in state.nodes)
    node = state.node(home.node_id)
    return home.may_create and node is not None and not node.has_volume(name)


def _named_mounts(service: Service | None) -> list[Mount]:
    mounts = mounts_of(service.spec.task_template) if service is not None else ()
    return [one for one in mounts if one.source or one.type != "volume"]


def _is_lasting(state: ClusterState, mount: Mount) -> bool:
    """Whether a mount is meant for data, unlike a settings file mounted into a data directory."""
    is_part = mount.volume_options is not None and bool(mount.volume_options.subpath)
    is_whole_volume = has_own_data(mount) and not is_part
    return is_whole_volume and not mount.read_only and not is_renewable(state, mount.source)


def _written_anonymous(state: ClusterState, service: Service) -> list[NodeVolume]:
    """Return the anonymous volumes of a service that may have data, sorted by name."""
    found = {
        one.name: one
        for node in state.nodes
        for one in node.volumes or ()
        if one.labels.get(SERVICE_LABEL) == service.spec.name
        if is_anonymous(one.name, one.labels) and _has_data(one)
    }
    return [found[name] for name in sorted(found)]


def _has_data(volume: NodeVolume) -> bool:
    return volume.content not in {"given", "empty"}


def _hidden_volume_warning(service: Service, volume: NodeVolume, mount: Mount) -> str:
    name = service.spec.name
    target = normal_path(volume.labels[TARGET_LABEL])
    if normal_path(mount.target) != target:
        return (
            f"the new mount at {mount.target} hides what service {name} may have written there: it"
            f" stays in the anonymous volume {volume.name}, which `stack volume save` reads"
        )
    text = (
        f"the new mount at {target} hides the data of service {name}, which stays in the anonymous"
        f" volume {volume.name}"
    )
    save = f"`stack volume save {volume.name} -o data.tar`"
    if not has_own_data(mount) or "{{" in mount.source:
        return f"{text}. After this deployment, {save} saves it"
    load = f"`stack volume load {mount.source} -i data.tar`"
    return f"{text}. To bring it over, run {save} and {load} right after this deployment"
