"""Finds, for ``stack check``, services that share storage but cannot run on one node.

It applies the managers' own rules, `cluster.locality.storage`, to the requests that
`stack.translate` makes. `storage_rules` describes the rule for users.

A group is a set of services that must run on one node because they share storage.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations, product
from typing import Any

import msgspec
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.locality.storage import StorageGroup, StorageMap
from cluster.model.ids import NodeId, ServiceId
from cluster.model.meta import Meta
from cluster.model.nodes.constraint import node_fits, parse
from cluster.model.nodes.node import Node, NodeDescription, NodeSpec, NodeStatus
from cluster.model.services.service import Service, ServiceSpec, task_extensions
from cluster.model.tasks.volume_mounts import limit_per_node
from cluster.rules.extensions import decode_extensions
from stack.check.project import Project, ServicePart
from stack.check.rule import Finding
from stack.check.storage_rules import STORAGE_APART
from stack.translate.stack_spec import StackSpec

_MOST_NAMED = 5  # services of a group, so that its finding fits on a line


def kept_storage(project: Project, wanted: StackSpec) -> Iterator[Finding]:
    """Yield a warning for each group whose constraints exclude each other."""
    by_name = {f"{wanted.name}_{part.name}": part for part in project.services}
    services = [one for one in _services(wanted) if one.id in by_name]
    for group in StorageMap(services).groups:
        if finding := _of_group(group, by_name):
            yield finding


def suits(constraints: Iterable[str], node: Mapping[str, Any]) -> bool:
    """Whether a node, as the API shows it, meets some placement constraints."""
    spec = msgspec.convert(node["Spec"], NodeSpec)
    described = Node(
        id=NodeId(node["ID"]),
        meta=Meta(),
        spec=spec,
        role=spec.role,
        description=msgspec.convert(node["Description"], NodeDescription),
        status=NodeStatus(addr=node["Status"].get("Addr", "")),
    )
    return node_fits(constraints, described)


def _services(wanted: StackSpec) -> Iterator[Service]:
    """Yield the requests as the managers' model of a service, so that their rules apply."""
    for request in wanted.services:
        try:
            spec = msgspec.convert(request, ServiceSpec)
            steps = task_extensions(decode_extensions(spec.labels), ())
        except msgspec.ValidationError, InvalidArgument:  # `refusals` reports it
            continue
        spec = replace(spec, task_template=replace(spec.task_template, extensions=steps))
        name = ServiceId(spec.name)
        service = Service(id=name, meta=Meta(), spec=spec, spec_version=1)
        yield replace(service, follows_storage=True, shares_storage=not limit_per_node(spec))


def _of_group(group: StorageGroup, parts: Mapping[str, ServicePart]) -> Finding | None:
    """Return a warning if the constraints of a group exclude each other."""
    names = [parts[one.id].name for one in group.services]
    named = ", ".join(names[:_MOST_NAMED])
    if len(names) > _MOST_NAMED:
        named += " and others"
    for one, other in combinations(group.services, 2):
        for own, others in product(_constraints(one), _constraints(other)):
            if _exclude_each_other(own, others):
                first = parts[one.id]
                second = parts[other.id]
                text = f"{named} share storage, but no node suits both {own} of {first.name}"
                text += f" and {others} of {second.name}"
                place = second.deploy.below("placement").at("constraints")
                return STORAGE_APART.finding(place, text)
    return None


def _constraints(service: Service) -> tuple[str, ...]:
    placement = service.spec.task_template.placement
    return placement.constraints if placement is not None else ()


def _exclude_each_other(first: str, second: str) -> bool:
    """Whether no node can satisfy two constraints."""
    try:
        one = parse(first)
        other = parse(second)
    except InvalidArgument:  # `refusals` reports it
        return False
    if one.key != other.key or one.key == "node.ip":  # networks may overlap
        return False
    if one.value.lower() == other.value.lower():
        return one.is_equal != other.is_equal
    return one.is_equal and other.is_equal
