"""Converts the volumes of all nodes to JSON; the Engine API has them for one engine only."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Literal

from cluster.api.convert.objects import rfc3339
from cluster.features.volumes.path_table import table_of
from cluster.features.volumes.paths import kept_paths
from cluster.locality.homes import homes_of, left_volumes
from cluster.locality.places import VolumePlaces
from cluster.locality.renewal import is_dispensable, is_renewable
from cluster.locality.restored import doubt_about, unreported_nodes
from cluster.locality.storage import Storage, storage_map
from cluster.model.ids import NodeId, ServiceId
from cluster.model.node import Node
from cluster.model.service import Service
from cluster.model.stack import plain_name, stack_of
from cluster.model.units import Timestamp
from cluster.model.volume import NodeVolume, RestoreTest, VolumeHome
from cluster.model.volume_mounts import all_volume_names, volumes_of_service
from cluster.model.volume_recovery import ASIDE_LABEL
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, is_anonymous

Use = Literal["data", "copy", "own"]
"""What a volume on a node is: the data of a volume to which tasks are bound, the copy that stayed
when that was moved, or a volume of this node alone."""

Sizes = Mapping[NodeId, Mapping[str, int]]

_ANY_SLOT: Final = 918273645  # stands for a slot's number in the name of a volume


def volumes_json(state: ClusterState, now: Timestamp, sizes: Sizes) -> list[dict[str, Any]]:
    """Return one entry for each volume of each node, and for data on removed nodes."""
    places = VolumePlaces(state, now)
    services = _services(state)
    restorable = _restorable(state)
    homes = homes_of(state)
    storages = storage_map(state)
    needed = {name for group in storages.groups for name in group.volumes}
    apart = {  # several tasks use these, each the one of its node
        name
        for service in state.services
        for needs in [storages.needs_of(service)]
        for name in volumes_of_service(service)
        if Storage("volume", name) not in needs
    }
    found: list[dict[str, Any]] = []
    for node in state.nodes:
        for volume in node.volumes or ():
            use: Use = "own"
            home = homes.get(volume.name)
            is_apart = volume.name in apart
            having = places.nodes_in_use(volume.name) if home is None else {home.node_id}
            if node.id in having and (not is_apart or (home and volume.name in needed)):
                use = "data"
            elif home is not None and node.id in home.former_nodes and not is_apart:
                use = "copy"
            shown = _volume(volume, node, use, services.get(volume.name, ()))
            if home is not None and home.node_id == node.id and use != "data":
                shown["IsHome"] = True  # a single task would run here again
            size = sizes.get(node.id, {}).get(volume.name)
            found.append(shown if size is None else {**shown, "Size": size})
    listed = {(one["Name"], one["NodeID"]) for one in found}
    found += (
        _unreported(state, name, home, services.get(name, ()))
        for name, home in homes.items()
        if (name, home.node_id) not in listed
    )
    left = {(one.name, node.id) for one, node in left_volumes(state)}
    single = (one["Name"] for one in found if one["Name"] in homes or one["Name"] not in apart)
    doubted = _in_doubt(state, Counter(single))
    for one in found:
        home = homes.get(one["Name"])
        if home is not None and home.node_id == one["NodeID"]:
            one.update(_of_home(home))
        one.update(_aside(one, left))
        if one["Use"] == "data" and one["Services"] and one["Name"] not in needed:
            one["IsIdle"] = True  # its service was scaled, and has no task that needs it
        if one["Use"] == "data" and one["Name"] in needed:
            one.update(_renewal(state, one["Name"]))
        if one["Name"] in doubted:
            one["IsInDoubt"] = True
        if not one["Services"] and one["Name"] in restorable:
            one["RestorableBy"] = sorted(restorable[one["Name"]])
    return sorted(found, key=lambda one: (one["Name"], one["Use"] != "data", one["Node"]))


def paths_json(state: ClusterState) -> Iterator[dict[str, Any]]:
    """Yield one entry for each path and stack whose data is on a node.

    A bind mount that has become a volume is left out, unless a service has it again.
    """
    converted = {
        Storage("path", record.directory, stack)
        for stack, records in table_of(state).items()
        for record in records
        if record.kind != "bind" and record.directory
    }
    for one in kept_paths(state):
        if not one.services and any(map(one.path.overlaps, converted)):
            continue
        node = state.node(one.node_id)
        yield {
            "Name": one.path.name,
            "Stack": one.path.stack,
            "NodeID": one.node_id,
            "Node": one.node_name,
            "NodeState": node.status.state if node is not None else "removed",
            "Services": list(one.services),
        }


def _unreported(
    state: ClusterState, name: str, home: VolumeHome, services: Iterable[str]
) -> dict[str, Any]:
    node = state.node(home.node_id)
    # a task has run with it on a node that reports nothing, as one of the first release
    is_silent = node is not None and node.volumes is None and not home.may_create
    is_away = node is not None and node.status.state != "ready"  # a task may have made the volume
    return {
        "Name": name,
        "NodeID": home.node_id,
        "Node": home.node_name,
        "Use": "data",
        "IsMissing": node is None or not (home.may_create or is_silent),
        "Services": sorted(services),
    } | ({"NodeState": node.status.state} if node and (is_away or is_silent) else {})


def _in_doubt(state: ClusterState, nodes_with: Mapping[str, int]) -> set[str]:
    """Return the volumes of which a restored cluster does not know the newest data."""
    is_complete = not unreported_nodes(state)  # then a volume on one node needs no search
    asked = (name for name, nodes in nodes_with.items() if nodes > 1 or not is_complete)
    return {name for name in asked if doubt_about(state, name)}


def _of_home(home: VolumeHome) -> dict[str, Any]:
    shown: dict[str, Any] = {}
    if home.hold is not None:
        shown["Hold"] = home.hold.reason
    if home.restore_test is not None:
        shown["Proof"] = _restore_test(home.restore_test)
    return shown


def _renewal(state: ClusterState, name: str) -> dict[str, bool]:
    """Say whether the services of a volume would leave its node without it."""
    if is_renewable(state, name):
        return {"IsRenewable": True}
    return {"IsDispensable": True} if is_dispensable(state, name) else {}


def _restore_test(test: RestoreTest) -> dict[str, str]:
    shown = {"At": rfc3339(test.at), "Error": test.error}
    if test.worked_at:
        shown |= {"WorkedAt": rfc3339(test.worked_at), "Reached": test.reached}
        shown["Summary"] = test.summary
    return shown


def _aside(one: Mapping[str, Any], left: set[tuple[str, NodeId]]) -> dict[str, str]:
    if (one["Name"], one["NodeID"]) in left and one["Use"] == "own":
        return {"Aside": "to be set aside"}
    return {"Aside": "set aside"} if ASIDE_LABEL in one.get("Labels", ()) else {}


def _volume(volume: NodeVolume, node: Node, use: Use, services: Iterable[str]) -> dict[str, Any]:
    optional = {"Content": volume.content, "Directory": volume.directory}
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


def _services(state: ClusterState) -> Mapping[str, set[str]]:
    """Return the names of the services that mount each volume.

    Those of slots that a service had before it was scaled down are among them, and so are those
    that bind no task: scratch volumes, those of other drivers, and those named after a node.
    """
    existing = {volume.name for node in state.nodes for volume in node.volumes or ()}
    existing |= set(homes_of(state))
    anonymous = _anonymous(state)
    found: dict[str, set[str]] = {}
    for service in state.services:
        places = {(node.id, 0 if service.spec.is_global else 1) for node in state.nodes}
        places |= {(task.node_id, task.slot) for task in state.tasks_of_service(service.id)}
        known = [(node, slot) for node_id, slot in places if (node := state.node(node_id))]
        names = {*volumes_of_service(service), *all_volume_names(service, known)}
        for name in set(all_volume_names(service, [(node, _ANY_SLOT) for node in state.nodes])):
            if str(_ANY_SLOT) in name and not service.spec.is_global:
                of_slots = re.compile(re.escape(name).replace(str(_ANY_SLOT), "[0-9]+"))
                names.update(filter(of_slots.fullmatch, existing))
        for name in names:
            found.setdefault(name, set()).add(service.spec.name)
        for name in anonymous.get((stack_of(service.spec.labels), service.spec.name), ()):
            found.setdefault(name, set()).add(service.spec.name)
    return found


def _restorable(state: ClusterState) -> Mapping[str, set[str]]:
    """Return the stacks that a rollback would let use each volume again."""
    found: dict[str, set[str]] = {}
    anonymous = _anonymous(state)
    for revision in state.revisions:
        stack = plain_name(revision.stack)
        for spec in revision.services:
            service = Service(id=ServiceId(""), meta=revision.meta, spec=spec, spec_version=0)
            for name in (*volumes_of_service(service), *anonymous.get((stack, spec.name), ())):
                found.setdefault(name, set()).add(stack)
    return found


def _anonymous(state: ClusterState) -> Mapping[tuple[str, str], set[str]]:
    """Return the anonymous volumes by the names of their stack and service; no spec has them."""
    found: dict[tuple[str, str], set[str]] = {}
    for node in state.nodes:
        for volume in node.volumes or ():
            if is_anonymous(volume.name, volume.labels):
                owner = stack_of(volume.labels), volume.labels[SERVICE_LABEL]
                found.setdefault(owner, set()).add(volume.name)
    return found
