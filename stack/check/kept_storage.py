"""Finds, for ``stack check``, storage that pins services to a node.

It applies the managers' own rules, `cluster.locality.storage`, to the requests that
`stack.translate` makes. `storage_rules` describes the rules for users.

A `Use` is one mount of some storage by a service. A group is a set of services that must run on one
node because they share storage.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import combinations, product
from typing import Any

import msgspec
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.locality.storage import StorageGroup, StorageMap, Use, uses_of
from cluster.model.ids import NodeId, ServiceId
from cluster.model.meta import Meta
from cluster.model.nodes.constraint import node_fits, parse
from cluster.model.nodes.node import Node, NodeDescription, NodeSpec, NodeStatus
from cluster.model.services.service import Service, ServiceSpec, task_extensions
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.volume_mounts import limit_per_node
from cluster.rules.extensions import decode_extensions
from stack.check.project import Project, ServicePart
from stack.check.rule import Finding
from stack.check.storage_rules import STORAGE_APART, STORAGE_GROUP, STORAGE_STAYS
from stack.engine_api.host_paths import is_within
from stack.translate.stack_spec import StackSpec

_MOST_NAMED = 5  # services of a group, so that its finding fits on a line
_DATA_DIRECTORIES = (
    *("/var/lib", "/data", "/bitnami"),
    *("/usr/share/elasticsearch/data", "/usr/share/opensearch/data"),
)
_SETUP_DIRECTORIES = ("/etc", "/docker-entrypoint-initdb.d")


def kept_storage(project: Project, wanted: StackSpec) -> Iterator[Finding]:
    """Yield findings on the services that storage keeps together, or on one node."""
    by_name = {f"{wanted.name}_{part.name}": part for part in project.services}
    services = [one for one in _services(wanted) if one.id in by_name]
    storages = StorageMap(services)
    for group in storages.groups:
        if len(group.services) > 1:
            yield _of_group(group, by_name)
    yield from _of_staying(project, services, by_name, storages)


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


def _of_staying(
    project: Project,
    services: list[Service],
    parts: Mapping[str, ServicePart],
    storages: StorageMap,
) -> Iterator[Finding]:
    """Yield one note that names all services which data keeps on a node.

    There is none for a single service or group, as most stacks have one.
    """
    delivered = _delivered_volumes(services)
    groups = set()
    for service in services:
        for use in uses_of(service):
            if _keeps_on_node(parts[service.id], use, delivered):
                members = storages.group_of(use.storage).services or (service,)
                groups.add(frozenset(one.id for one in members))
    if len(groups) < 2:
        return
    staying = frozenset().union(*groups)
    names = ", ".join(parts[one.id].name for one in services if one.id in staying)
    text = f"{names} each stay on the node that has their data"
    if len(staying) == len(services):
        text += ", so no service spreads over the nodes"
    yield STORAGE_STAYS.finding(project.root.at("services"), text)


def _keeps_on_node(service: ServicePart, use: Use, delivered: Collection[str]) -> bool:
    """Whether a mount keeps all tasks of a service on one node; files of the project do not."""
    mount = service.mount_at(use.mount.target)
    if mount is None or not use.is_binding or use.is_of_slot or use.storage.kind == "temporary":
        return False
    is_of_project = mount.text("type") == "bind" and use.storage.kind != "path"
    return not is_of_project or _is_data(use, has_files=use.storage.name in delivered)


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


def _delivered_volumes(services: Iterable[Service]) -> set[str]:
    """Return the volumes that get files of the project."""
    containers = (extensions_of(one.spec.task_template).container for one in services)
    return {fill.volume for one in containers for fill in one.volume_fills if fill.archive}


def _is_data(use: Use, *, has_files: bool) -> bool:
    """Whether a database is likely to write to a path of the project, and not only to read it."""
    target = use.mount.target
    if any(is_within(target, one) for one in _DATA_DIRECTORIES):
        return True
    return not has_files and not any(is_within(target, one) for one in _SETUP_DIRECTORIES)


def _of_group(group: StorageGroup, parts: Mapping[str, ServicePart]) -> Finding:
    """Return a warning if the constraints of a group exclude each other, and else a note."""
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
    text = f"{named} run on one node, as they share storage"
    return STORAGE_GROUP.finding(parts[group.services[0].id].at("volumes"), text)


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
