"""Chooses the node for a service that begins to write to an absolute path.

Such a service stays where it first runs (`cluster.locality.paths`), so that must be the node with
its data. Before the transaction, a route sends the nodes the order of `with_new_paths`. In it,
`choose_nodes` records the only node that has files at the path as the home. If no node has any, the
scheduler chooses, unless a node that does not answer may have them.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from cluster.commands.node_needs import limited_to_one_query
from cluster.errors import FailedPrecondition
from cluster.locality.paths import is_on_network, nodes_of_path
from cluster.locality.places import suits
from cluster.locality.storage import Storage, uses_of
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NodeId
from cluster.model.messages.node_paths import FEATURE, PathsOrder, PathsReport
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.volume import PathHome
from cluster.orchestrator.slot_reconciler import new_task
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import is_of_system, is_settings_file, may_hold_data, normal_path
from stack.engine_api.wording import name_some

_NAMED: Final = 3  # how many nodes a message names

Reports = Mapping[NodeId, PathsReport]


def with_new_paths(
    order: PathsOrder, state: ClusterState, specs: Iterable[ServiceSpec]
) -> PathsOrder:
    """Return an order that also asks for files at the paths that some specs begin to write to."""
    new: set[str] = set()
    for spec in specs:
        former = state.service_by_name(spec.name)
        new |= _written_paths(spec) - (_written_paths(former.spec) if former else set())
    paths = limited_to_one_query((*order.paths, *sorted(new)))
    return replace(order, paths=paths, maybe_filled=tuple(one for one in paths if one in new))


def choose_nodes(tx: Transaction, names: Iterable[str], reports: Reports) -> None:
    """Record the node that has files at the paths of each named service, unless they have a home.

    Raises:
        FailedPrecondition: several nodes that may run one of the services have such files, or only
            one that does not answer may have them.
    """
    is_one_silent = any(_is_silent(node, reports) for node in tx.state.nodes)
    if any(is_one_silent or report.filled for report in reports.values()):
        for service in filter(None, map(tx.state.service_by_name, names)):
            _choose_node(tx, service, reports)


def _written_paths(spec: ServiceSpec) -> set[str]:
    """Return the absolute paths at which a service that is not global may have data."""
    mounts = () if spec.is_global else mounts_of(spec.task_template)
    sources = (one.source for one in mounts if one.type == "bind" and not one.read_only)
    paths = (normal_path(one) for one in sources if one.startswith("/") and "{{" not in one)
    return {path for path in paths if may_hold_data(path) and not is_of_system(path)}


def _choose_node(tx: Transaction, service: Service, reports: Reports) -> None:
    state = tx.state
    places = TaskPlaces(state, tx.now)
    task = new_task(service, 1, "", now=tx.now)
    written = {use.storage for use in uses_of(service) if use.is_written}
    needed = (one for one in places.needs_of(task) if one.kind == "path" and one in written)
    paths = [path for path in needed if not nodes_of_path(state, path, task)]
    if not paths or state.cluster is None:
        return
    allowed = places.place_of(task).nodes
    templates = [one.spec.task_template for one in places.storages.group_of(paths[0]).services]
    nodes = [node for node in state.nodes if all(suits(one, node) for one in templates)]
    nodes = [node for node in nodes if node.id in allowed or not allowed]
    holders = {path: _holders(state, path, nodes, reports) for path in paths}
    holders = {path: found for path, found in holders.items() if found}
    if not holders and len(nodes) > 1:
        _check_all_answer(service, paths, nodes, reports)
    common = [node for node in nodes if all(node.id in found for found in holders.values())]
    if holders and (not common or any(len({*one.values()}) > 1 for one in holders.values())):
        raise _refusal(service, holders, nodes)
    answering = {node.id for node in nodes if node.id in reports}
    is_same_everywhere = len(common) > 1 and answering == {node.id for node in common}
    if common == nodes or is_same_everywhere:  # there is nothing to choose
        return
    node = max(common, key=lambda one: one.accepts_tasks)
    homes = (
        PathHome(
            stack=path.stack,
            service=service.spec.name,
            path=path.name,
            node_id=node.id,
            node_name=node.shown_name,
            is_used=True,  # so that a task which fails to start does not take the record back
        )
        for path in holders
    )
    tx.update(replace(state.cluster, path_homes=(*state.cluster.path_homes, *homes)))


def _check_all_answer(
    service: Service, paths: Iterable[Storage], nodes: Iterable[Node], reports: Reports
) -> None:
    """Refuse to start on an empty directory while the files may be on a node that is away."""
    silent = sorted(node.shown_name for node in nodes if _is_silent(node, reports))
    written = _written_paths(service.spec)
    asked = [one.name for one in paths if one.name in written and not is_settings_file(one.name)]
    may_start = any("present" in report.states for report in reports.values())
    if silent and asked and may_start:  # a task fails where its directory is missing
        error = FailedPrecondition(
            f"service {service.spec.name} may have its files in {asked[0]} on"
            f" {name_some(silent, _NAMED)}, which cannot be asked now: try again, or name the"
            " service's node in deploy.placement.constraints, as in [node.hostname == NODE]"
        )
        raise error.about("service", service.spec.name)


def _is_silent(node: Node, reports: Reports) -> bool:
    return node.offers(FEATURE) and node.id not in reports


def _holders(
    state: ClusterState, path: Storage, nodes: Iterable[Node], reports: Reports
) -> dict[NodeId, str]:
    """Return the nodes with files of their own at a path; equal values mean the same files."""
    found = {}
    for node in nodes:
        filled = reports[node.id].filled if node.id in reports else {}
        if path.name in filled and not is_on_network(state, node.id, path):
            found[node.id] = filled[path.name] or node.id
    return found


def _refusal(
    service: Service, holders: Mapping[Storage, Mapping[NodeId, str]], nodes: Iterable[Node]
) -> FailedPrecondition:
    names = {node.id: node.shown_name for node in nodes}
    having = {path: sorted(names[one] for one in found) for path, found in holders.items()}
    facts = (f"{path.name} has files on {name_some(having[path], _NAMED)}" for path in having)
    error = FailedPrecondition(
        f"service {service.spec.name} can have its data on only one node, but {'; '.join(facts)}:"
        " name the right node in deploy.placement.constraints, as in [node.hostname == NODE], or"
        " add `x-stack: {same_on_all_nodes: true}` to a mount for which any node will do"
    )
    return error.about("service", service.spec.name)
