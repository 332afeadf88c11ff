"""Finds the volumes that would be created empty, in place of a volume that should exist.

Those are external volumes that no node has, and volumes that are gone but have backups. Only a new
mount counts, so that a service can still be changed while its volume is out of reach.
"""

import functools
from collections.abc import Iterator

from cluster.commands.guard.mounted_data import loss_of
from cluster.commands.guard.service_change import ServiceChange
from cluster.locality.homes import homes_of
from cluster.locality.storage import Storage
from cluster.model.nodes.constraint import node_fits
from cluster.model.services.container import Mount
from cluster.model.services.cron import time_text
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import all_mounts, is_temporary, volumes_of_service
from cluster.store.discarded_backups import is_discarded
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.engine_api.losses import Loss
from stack.engine_api.well_known import NAMESPACE_LABEL


def empty_volumes(change: ServiceChange) -> Iterator[Loss]:
    """Yield a loss for each volume on which a service would start empty by mistake."""
    state = change.state
    anonymous = state.cluster.anonymous_volumes if state.cluster is not None else {}
    declared = functools.cache(lambda: _declared_volumes(state))
    for service in change.services:
        live = change.before.service_by_name(service.spec.name)
        for name in _new_external(change, service, live):
            if _is_missing(state, service, name) and name not in declared():
                yield loss_of("empty", service, Storage("volume", name), _missing_text(name))
        had = volumes_of_service(live) if live is not None else frozenset()
        for name in sorted(volumes_of_service(service).difference(had, anonymous)):
            text = _backups_text(state, name)
            if text and _starts_empty(state, name):
                yield loss_of("empty", service, Storage("volume", name), text)


def is_external(mount: Mount) -> bool:
    """Whether a mount is of an external volume, which lacks a stack's label and a driver."""
    if mount.type != "volume" or not mount.source:
        return False
    options = mount.volume_options
    labels = (options.labels if options is not None else None) or {}
    return NAMESPACE_LABEL not in labels and (options is None or options.driver_config is None)


def _new_external(change: ServiceChange, service: Service, live: Service | None) -> list[str]:
    """Return the names of the external volumes that a stack's service begins to mount."""
    if not change.stack:
        return []
    had = {one.source for one in all_mounts(live.spec.task_template)} if live else set()
    names = set()
    for mount in filter(is_external, all_mounts(service.spec.task_template)):
        # `docker service update --mount-add` asks for a new volume by a mount without options.
        is_added_by_hand = change.unnamed is None and mount.volume_options is None
        if not is_added_by_hand and not is_temporary(mount) and "{{" not in mount.source:
            names.add(mount.source)
    return sorted(names - had)


def _is_missing(state: ClusterState, service: Service, name: str) -> bool:
    """Whether no node for the tasks of a service has a volume."""
    placement = service.spec.task_template.placement
    constraints = placement.constraints if placement is not None else ()
    nodes = [node for node in state.nodes if node_fits(constraints, node)] or list(state.nodes)
    if any(node.volumes is None for node in nodes if node.status.state == "ready"):
        return False  # a node has not reported its volumes
    return name not in homes_of(state) and not any(node.has_volume(name) for node in nodes)


def _declared_volumes(state: ClusterState) -> set[str]:
    """Return the volumes that some service creates if they are missing."""
    mounts = (mount for one in state.services for mount in all_mounts(one.spec.task_template))
    return {mount.source for mount in mounts if not is_external(mount)}


def _missing_text(name: str) -> str:
    return (
        f"external volume {name} is on no node for its tasks, so they start with an empty one."
        f" Correct its name, or run `docker volume create {name}` on the node"
    )


def _starts_empty(state: ClusterState, name: str) -> bool:
    """Whether a volume does not exist yet where its tasks will run, and will be created empty."""
    home = homes_of(state).get(name)
    if home is None:
        return not any(node.has_volume(name) for node in state.nodes)
    node = state.node(home.node_id)
    return home.may_create and node is not None and not node.has_volume(name)


def _backups_text(state: ClusterState, name: str) -> str:
    """Return how a volume that is gone gets the data of its backups; "" if it has none."""
    text = f"volume {name} starts empty, although it has"
    kept = (one for node in state.nodes.find("copy", name) for one in node.backups)
    # An empty backup counts too: its restore brings back the anonymous volumes within the volume.
    intact = (one for one in kept if one.volume == name and not one.is_damaged)
    usable = [one for one in intact if not is_discarded(state, one)]
    if usable:
        newest = max(usable, key=lambda one: one.taken_at)
        return (
            f"{text} a backup of {time_text(newest.taken_at)}. To bring that back, run"
            f" `stack backup restore {name} --id {newest.id[:ID_CHARACTERS]}`. If nobody needs it,"
            f" run `stack backup rm {name}`"
        )
    offsite = state.cluster.offsite if state.cluster is not None else None
    saved = offsite.saved.get(name) if offsite is not None else None
    if saved is None or not saved.at:
        return ""
    return (
        f"{text} off-site snapshots. To bring the newest back, run"
        f" `stack backup restore --offsite {name} --node NODE`"
    )
