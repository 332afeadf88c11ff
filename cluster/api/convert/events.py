"""Converts changes of the cluster's objects to events, which `event_stream` sends."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from cluster.api.convert.nodes import reachability
from cluster.api.filters import Filters
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.change import Change, Created, Deleted, StoredObject, Updated
from cluster.store.state import ClusterState

_TYPES: Final = ("network", "node", "service", "secret", "config")

_ACTIONS: Final = {Created: "create", Updated: "update", Deleted: "remove"}
_NAMED_BY_ANY: Final = ("daemon", "container", "plugin", "volume", *_TYPES)
"""Filters that the engine compares with ID and name of whatever an event is about."""

FILTERS: Final = (*_NAMED_BY_ANY, "event", "image", "label", "scope", "type")


class ClusterEvent(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """An event about an object of the cluster."""

    type: str
    action: str
    actor_id: str
    attributes: Mapping[str, str]
    at: Timestamp

    def line(self) -> bytes:
        """Return the event as a line of the API's stream."""
        shown = {
            "Type": self.type,
            "Action": self.action,
            "Actor": {"ID": self.actor_id, "Attributes": self.attributes},
            "scope": "swarm",
            "time": self.at // SECOND_NS,
            "timeNano": self.at,
        }
        return msgspec.json.encode(shown) + b"\n"

    def fits(self, filters: Filters) -> bool:
        """Whether the event matches a client's filters."""
        name = self.attributes.get("name", "")
        return (
            filters.one_is("type", self.type)
            and filters.one_is("event", self.action)
            and filters.one_is("scope", "swarm")
            and filters.one_is("image", self.actor_id, name)
            and filters.labels_fit("label", self.attributes)
            and all(filters.one_starts(key, self.actor_id, name) for key in _NAMED_BY_ANY)
        )


def event_of(change: Change, before: StoredObject | None, now: Timestamp) -> ClusterEvent | None:
    """Return the event for a committed change; None if clients get none for such objects.

    `before` is the object as it was, None for a new one. `now` dates a deletion, which has no date.
    """
    item: Any = change.item
    kind = str(type(item).__struct_config__.tag)
    if kind not in _TYPES:
        return None
    attributes = {"name": _name(item)}
    if isinstance(change, Updated):
        attributes |= _differences(before, item)
    return ClusterEvent(
        type=kind,
        action=_ACTIONS[type(change)],
        actor_id=item.id,
        attributes=attributes,
        at=now if isinstance(change, Deleted) else item.meta.updated_at,
    )


def leader_events(
    state: ClusterState, old: NodeId | None, new: NodeId | None, now: Timestamp
) -> list[ClusterEvent]:
    """Return the events for a change of the leader, with which no object changes.

    `old` is None if this manager did not know any leader.
    """
    if old is None or new is None or old == new:
        return []
    events = []
    for node_id, led, leads in ((old, "true", "false"), (new, "false", "true")):
        node = state.node(node_id)
        if node is not None:
            attributes = {"name": _name(node), "leader.new": leads, "leader.old": led}
            events.append(
                ClusterEvent(
                    type="node", action="update", actor_id=node_id, attributes=attributes, at=now
                )
            )
    return events


def _name(item: Any) -> str:
    if isinstance(item, Node):
        return item.spec.name or item.hostname
    return str(item.spec.name)


def _differences(before: StoredObject | None, item: StoredObject) -> dict[str, str]:
    match before, item:
        case Service(), Service():
            old = _service_facts(before)
            new = _service_facts(item)
        case Node(), Node():
            old = _node_facts(before)
            new = _node_facts(item)
        case _:
            return {}
    return {
        f"{key}.{age}": facts[key]
        for key in new
        for age, facts in (("new", new), ("old", old))
        if new[key] != old[key] and facts[key]
    }


def _service_facts(service: Service) -> dict[str, str]:
    spec = service.spec
    return {
        "image": spec.image,
        "replicas": str(spec.replicas) if spec.mode_name == "replicated" else "",
        "updatestate": service.update_status.state if service.update_status else "",
    }


def _node_facts(node: Node) -> dict[str, str]:
    return {
        "availability": node.spec.availability,
        "role": node.spec.role,
        "state": node.status.state,
        # a leader is always reachable; which manager leads is not stored in the object
        "reachability": reachability(node, is_leader=False) if node.manager_status else "",
    }
