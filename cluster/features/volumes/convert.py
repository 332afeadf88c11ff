"""Converts the volumes of all nodes to JSON; the Engine API has them for one engine only."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import count
from typing import Any, Literal

from cluster.api.convert.objects import rfc3339
from cluster.locality.homes import homes_of, left_volumes
from cluster.locality.places import VolumePlaces
from cluster.model.ids import NodeId, ServiceId
from cluster.model.node import Node
from cluster.model.service import Service
from cluster.model.stack import plain_name
from cluster.model.units import Timestamp
from cluster.model.volume import NodeVolume, RestoreTest
from cluster.model.volume_mounts import (
    all_volume_names,
    is_bound,
    volumes_of_service,
    volumes_of_slot,
)
from cluster.model.volume_recovery import ASIDE_LABEL
from cluster.store.state import ClusterState

Use = Literal["data", "copy", "own"]
"""What a volume on a node is: the data of a volume to which tasks are bound, the copy that stayed
when that was moved, or a volume of this node alone."""

Sizes = Mapping[NodeId, Mapping[str, int]]


def volumes_json(state: ClusterState, now: Timestamp, sizes: Sizes) -> list[dict[str, Any]]:
    """Return one entry for each volume of each node, and for data on removed nodes."""
    places, services = VolumePlaces(state, now), _services(state)
    restorable = _restorable(state)
    homes = homes_of(state)
    # several tasks use these, each the one of its node
    apart = {n for s in state.services if not is_bound(s) for n in volumes_of_service(s)}
    found: list[dict[str, Any]] = []
    for node in state.nodes:
        for volume in node.volumes or ():
            use: Use = "own"
            if volume.name not in apart:
                home = homes.get(volume.name)
                having = places.nodes_in_use(volume.name) if home is None else {home.node_id}
                if node.id in having:
                    use = "data"
                elif home is not None and node.id in home.former_nodes:
                    use = "copy"
            shown = _volume(volume, node, use, services.get(volume.name, ()))
            size = sizes.get(node.id, {}).get(volume.name)
            found.append(shown if size is None else {**shown, "Size": size})
    listed = {(one["Name"], one["NodeID"]) for one in found}
    for name, home in homes.items():
        if (name, home.node_id) not in listed:
            found.append(
                {
                    "Name": name,
                    "NodeID": home.node_id,
                    "Node": home.node_name,
                    "Use": "data",
                    "IsMissing": not home.may_create or state.node(home.node_id) is None,
                    "Services": sorted(services.get(name, ())),
                }
            )
    left = {(one.name, node.id) for one, node in left_volumes(state)}
    for one in found:
        held = homes.get(one["Name"])
        if held is not None and held.hold is not None and held.node_id == one["NodeID"]:
            one["Hold"] = held.hold.reason
        if held is not None and held.restore_test is not None and held.node_id == one["NodeID"]:
            one["Proof"] = _restore_test(held.restore_test)
        one.update(_aside(one, left))
        if not one["Services"] and one["Name"] in restorable:
            one["RestorableBy"] = sorted(restorable[one["Name"]])
    return sorted(found, key=lambda one: (one["Name"], one["Use"] != "data", one["Node"]))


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
    }


def _services(state: ClusterState) -> Mapping[str, set[str]]:
    """Return the names of the services that mount each volume.

    Those of slots that a service had before it was scaled down are among them, and so are those
    that bind no task: scratch volumes, those of other drivers, and those named after a node.
    """
    existing = {volume.name for node in state.nodes for volume in node.volumes or ()}
    found: dict[str, set[str]] = {}
    for service in state.services:
        places = {(node.id, 0 if service.spec.is_global else 1) for node in state.nodes}
        places |= {(task.node_id, task.slot) for task in state.tasks_of_service(service.id)}
        known = [(node, slot) for node_id, slot in places if (node := state.node(node_id))]
        names = {*volumes_of_service(service), *all_volume_names(service, known)}
        for slot in count(service.spec.replicas + 1):
            former = {v.name for v in volumes_of_slot(service, slot) if v.is_of_slot} & existing
            if not former:
                break
            names |= former
        for name in names:
            found.setdefault(name, set()).add(service.spec.name)
    return found


def _restorable(state: ClusterState) -> Mapping[str, set[str]]:
    """Return the stacks that a rollback would let use each volume again."""
    found: dict[str, set[str]] = {}
    for revision in state.revisions:
        for spec in revision.services:
            service = Service(id=ServiceId(""), meta=revision.meta, spec=spec, spec_version=0)
            for name in volumes_of_service(service):
                found.setdefault(name, set()).add(plain_name(revision.stack))
    return found
