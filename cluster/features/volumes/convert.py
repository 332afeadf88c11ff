"""Converts the volumes of all nodes to JSON; the Engine API has them for one engine only.

A volume's *home* is the node that has its current data (`cluster.locality.homes`). When a recovery
replaces a volume, its former data is *set aside*: it is kept in a volume with another name.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Literal

from cluster.api.convert.objects import rfc3339
from cluster.features.volumes.path_table import table_of
from cluster.features.volumes.paths import kept_paths
from cluster.locality.homes import homes_of, left_volumes
from cluster.locality.left_volumes import aside_time
from cluster.locality.old_copies import is_old_copy
from cluster.locality.places import VolumePlaces
from cluster.locality.renewal import (
    is_dispensable,
    is_renewable,
    stays_with_stack,
)
from cluster.locality.restored import doubt_about, unreported_nodes
from cluster.locality.storage import Storage, StorageMap, storage_map
from cluster.model.ids import NodeId, ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import plain_name, stack_of
from cluster.model.tasks.volume_mounts import all_volume_names, volumes_of_service
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import NodeVolume, RestoreTest, VolumeHome
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, anonymous_labels, is_anonymous

Use = Literal["data", "copy", "own"]
"""What a volume on a node is: the data of a volume to which tasks are bound, the copy that stayed
when that was moved, or a volume of this node alone."""

Sizes = Mapping[NodeId, Mapping[str, int]]

_ANY_SLOT: Final = 918273645  # stands for a slot's number in the name of a volume


def volumes_json(state: ClusterState, now: Timestamp, sizes: Sizes) -> list[dict[str, Any]]:
    """Return one entry for each volume of each node, and for data on removed nodes."""
    services = services_by_volume(state)
    homes = homes_of(state)
    storages = storage_map(state)
    needed = {name for group in storages.groups for name in group.volumes}
    per_node = _per_node_volumes(state, storages)
    places = VolumePlaces(state, now)
    entries: list[dict[str, Any]] = []
    for node in state.nodes:
        for volume in node.volumes or ():
            name = volume.name
            home = homes.get(name)
            use = _use(
                name, node.id, home, places, is_per_node=name in per_node, is_needed=name in needed
            )
            entry = _volume_json(volume, node, use, services.get(name, ()))
            if name not in services and is_old_copy(state, volume, node):
                former = volume.labels[ASIDE_LABEL]
                entry |= {"Use": "copy", "CopyOf": former}
                entry["Services"] = sorted(services.get(former, ()))
            if home is not None and home.node_id == node.id and use != "data":
                entry["IsHome"] = True  # a single task would run here again
            if (size := sizes.get(node.id, {}).get(name)) is not None:
                entry["Size"] = size
            entries.append(entry)
    listed = {(entry["Name"], entry["NodeID"]) for entry in entries}
    for name, home in homes.items():
        if (name, home.node_id) not in listed:
            entries.append(_unreported(state, name, home, services.get(name, ())))
    _add_remarks(state, entries, needed, per_node)
    return sorted(entries, key=lambda entry: (entry["Name"], entry["Use"] != "data", entry["Node"]))


def paths_json(state: ClusterState) -> Iterator[dict[str, Any]]:
    """Yield one entry for each path and stack whose data is on a node.

    A bind mount that has become a volume is left out, unless a service mounts the path again.
    """
    converted = {
        Storage("path", record.directory, stack)
        for stack, records in table_of(state).items()
        for record in records
        if record.kind != "bind" and record.directory
    }
    for kept in kept_paths(state):
        if not kept.services and any(map(kept.path.overlaps, converted)):
            continue
        node = state.node(kept.node_id)
        yield {
            "Name": kept.path.name,
            "Stack": kept.path.stack,
            "NodeID": kept.node_id,
            "Node": kept.node_name,
            "NodeState": node.status.state if node is not None else "removed",
            "Services": list(kept.services),
        }


def _per_node_volumes(state: ClusterState, storages: StorageMap) -> set[str]:
    """Return the volumes of which each node has a separate one for the tasks that run there."""
    found = set()
    for service in state.services:
        needs = storages.needs_of(service)
        found |= {
            name for name in volumes_of_service(service) if Storage("volume", name) not in needs
        }
    return found


def _use(
    name: str,
    node_id: NodeId,
    home: VolumeHome | None,
    places: VolumePlaces,
    *,
    is_per_node: bool,
    is_needed: bool,
) -> Use:
    """Classify the volume of one node.

    `is_needed` says that some task must run on the node that has the volume's data.
    """
    data_nodes = places.nodes_in_use(name) if home is None else {home.node_id}
    binds_tasks = not is_per_node or (home is not None and is_needed)
    if node_id in data_nodes and binds_tasks:
        return "data"
    if home is not None and node_id in home.former_nodes and not is_per_node:
        return "copy"
    return "own"


def _add_remarks(
    state: ClusterState, entries: list[dict[str, Any]], needed: set[str], per_node: set[str]
) -> None:
    """Add to `entries`, in place, the members that only some of them have."""
    homes = homes_of(state)
    restorable = _stacks_that_can_restore(state)
    left = {(volume.name, node.id) for volume, node in left_volumes(state)}
    names = (entry["Name"] for entry in entries)
    node_counts = Counter(name for name in names if name in homes or name not in per_node)
    doubted = _in_doubt(state, node_counts)
    for entry in entries:
        name = entry["Name"]
        home = homes.get(name)
        if home is not None and home.node_id == entry["NodeID"]:
            entry.update(_home_members(home))
        entry.update(_aside_members(entry, left))
        if entry["Use"] == "data" and entry["Services"] and name not in needed:
            entry["IsIdle"] = True  # its service was scaled, and has no task that needs it
        if entry["Use"] == "data" and name in needed:
            entry.update(_renewal_members(state, name))
        if name in doubted:
            entry["IsInDoubt"] = True
        if not entry["Services"] and name in restorable:
            entry["RestorableBy"] = sorted(restorable[name])


def _unreported(
    state: ClusterState, name: str, home: VolumeHome, services: Iterable[str]
) -> dict[str, Any]:
    """Return the entry for a volume that its home node does not report."""
    node = state.node(home.node_id)
    # A task has used the volume on a node that has not reported its volumes yet.
    is_silent = node is not None and node.volumes is None and not home.may_create
    is_away = node is not None and node.status.state != "ready"  # a task may have made the volume
    entry = {
        "Name": name,
        "NodeID": home.node_id,
        "Node": home.node_name,
        "Use": "data",
        "IsMissing": node is None or not (home.may_create or is_silent),
        "Services": sorted(services),
    }
    if node is not None and (is_away or is_silent):
        entry["NodeState"] = node.status.state
    anonymous = state.cluster.anonymous_volumes.get(name) if state.cluster is not None else None
    if anonymous is not None:  # -V and `down -v` find such a volume by its labels
        entry["Labels"] = anonymous_labels(
            anonymous.stack, anonymous.service, anonymous.slot, anonymous.target
        )
        entry["Content"] = home.content
    return entry


def _in_doubt(state: ClusterState, nodes_with: Mapping[str, int]) -> set[str]:
    """Return the volumes of which a restored cluster does not know the newest data."""
    is_complete = not unreported_nodes(state)  # if so, a volume on one node is certain
    asked = (name for name, nodes in nodes_with.items() if nodes > 1 or not is_complete)
    return {name for name in asked if doubt_about(state, name)}


def _home_members(home: VolumeHome) -> dict[str, Any]:
    shown: dict[str, Any] = {}
    if home.hold is not None:
        shown["Hold"] = home.hold.reason
    if home.restore_test is not None:
        shown["Proof"] = _restore_test_json(home.restore_test)
    return shown


def _renewal_members(state: ClusterState, name: str) -> dict[str, bool]:
    """Say whether the services of a volume could move to another node without its data.

    A renewable volume can be made anew there without loss. A dispensable one is an anonymous volume
    whose data is given up when its node is lost. One that stays with its stack outlasts a drain.
    """
    if is_renewable(state, name):
        return {"IsRenewable": True}
    shown = {"IsDispensable": True} if is_dispensable(state, name) else {}
    if stays_with_stack(state, name):
        shown["StaysWithStack"] = True
    return shown


def _restore_test_json(test: RestoreTest) -> dict[str, str]:
    shown = {"At": rfc3339(test.at), "Error": test.error}
    if test.worked_at:
        shown |= {"WorkedAt": rfc3339(test.worked_at), "Reached": test.reached}
        shown["Summary"] = test.summary
    return shown


def _aside_members(entry: Mapping[str, Any], left: set[tuple[str, NodeId]]) -> dict[str, str]:
    """Say whether other data has replaced a volume.

    `left` has the replaced volumes that are not renamed yet, each with its node.
    """
    if (entry["Name"], entry["NodeID"]) in left and entry["Use"] == "own":
        return {"Aside": "to be set aside"}
    is_aside = ASIDE_LABEL in entry.get("Labels", ()) and entry["Use"] != "copy"
    return {"Aside": "set aside"} if is_aside else {}


def _volume_json(
    volume: NodeVolume, node: Node, use: Use, services: Iterable[str]
) -> dict[str, Any]:
    optional = {"Content": volume.content, "Directory": volume.directory}
    if ASIDE_LABEL in volume.labels:
        optional["AsideAt"] = rfc3339(aside_time(volume))
    return {
        "Name": volume.name,
        "Driver": volume.driver,
        "Labels": dict(volume.labels),
        "Options": dict(volume.options),
        "CreatedAt": rfc3339(volume.created_at),
        "NodeID": node.id,
        "Node": node.shown_name,
        "NodeState": node.status.state,
        "Use": use,
        "Services": sorted(services),
    } | {member: value for member, value in optional.items() if value}


def services_by_volume(state: ClusterState) -> Mapping[str, set[str]]:
    """Return the names of the services that mount each volume.

    The result includes the volumes of slots that a service had before it was scaled down. It also
    includes volumes that keep no task on a node: scratch volumes, volumes of other drivers, and
    volumes that are named after a node.
    """
    existing = {volume.name for node in state.nodes for volume in node.volumes or ()}
    existing |= set(homes_of(state))
    anonymous = _anonymous_by_service(state)
    found: dict[str, set[str]] = {}
    for service in state.services:
        names = _mounted_names(state, service, existing)
        names.update(anonymous.get((stack_of(service.spec.labels), service.spec.name), ()))
        for name in names:
            found.setdefault(name, set()).add(service.spec.name)
    return found


def _mounted_names(state: ClusterState, service: Service, existing: set[str]) -> set[str]:
    """Return the named volumes of a service, with templates filled in for its nodes and slots.

    `existing` is searched for the volumes of slots that no longer have a task.
    """
    first_slot = 0 if service.spec.is_global else 1
    places = {(node.id, first_slot) for node in state.nodes}
    places |= {(task.node_id, task.slot) for task in state.tasks_of_service(service.id)}
    known_places = []
    for node_id, slot in places:
        if (node := state.node(node_id)) is not None:
            known_places.append((node, slot))
    names = {*volumes_of_service(service), *all_volume_names(service, known_places)}
    for name in set(all_volume_names(service, [(node, _ANY_SLOT) for node in state.nodes])):
        if str(_ANY_SLOT) in name and not service.spec.is_global:
            of_any_slot = re.compile(re.escape(name).replace(str(_ANY_SLOT), "[0-9]+"))
            names.update(filter(of_any_slot.fullmatch, existing))
    return names


def _stacks_that_can_restore(state: ClusterState) -> Mapping[str, set[str]]:
    """Return the stacks that a rollback would let use each volume again."""
    found: dict[str, set[str]] = {}
    anonymous = _anonymous_by_service(state)
    for revision in state.revisions:
        stack = plain_name(revision.stack)
        for spec in revision.services:
            service = Service(id=ServiceId(""), meta=revision.meta, spec=spec, spec_version=0)
            for name in (*volumes_of_service(service), *anonymous.get((stack, spec.name), ())):
                found.setdefault(name, set()).add(stack)
    return found


def _anonymous_by_service(state: ClusterState) -> Mapping[tuple[str, str], set[str]]:
    """Return the names of the anonymous volumes, by the names of their stack and service.

    They are found in the nodes' reports, because no spec names them.
    """
    found: dict[tuple[str, str], set[str]] = {}
    for node in state.nodes:
        for volume in node.volumes or ():
            if is_anonymous(volume.name, volume.labels):
                owner = stack_of(volume.labels), volume.labels[SERVICE_LABEL]
                found.setdefault(owner, set()).add(volume.name)
    return found
