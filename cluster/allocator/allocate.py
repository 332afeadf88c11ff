"""Allocates what networks, nodes, services and tasks need before tasks are scheduled.

Networks get a VNI and a subnet, nodes an index and their address in the ingress network, services
their published ports and a virtual IP in each network, and new tasks an address in each network.
With that a task goes from NEW to PENDING, and `cluster.scheduler` takes over. If something cannot
be allocated, the task keeps the error in its status, and is tried again when something was
released.
"""

import contextlib
import functools
from collections.abc import Iterable
from itertools import count

from msgspec.structs import replace

from cluster.allocator.address_allocator import (
    AddressAllocator,
    AddressCursors,
    NoFreeAddress,
    with_prefix_length,
)
from cluster.allocator.lasting_addresses import Inheritance, lasting_addresses
from cluster.allocator.ports import with_ports
from cluster.allocator.proxy_ports import all_waiting
from cluster.allocator.service_networks import (
    has_vip,
    ingress_network,
    networks_to_join,
)
from cluster.allocator.subnets import allocated
from cluster.errors import ClusterError, FailedPrecondition
from cluster.model.ids import NetworkId, NewId, ServiceId
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.ipv6 import ipv6_subnet, named_by
from cluster.model.networks.network import Network
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import NetworkAttachment, VirtualIp, address_key
from cluster.model.services.service import Service
from cluster.model.stack import StackRevision
from cluster.model.tasks.task import NO_ERROR, Task, TaskError
from cluster.model.tasks.task_state import TaskState, Writer, may_move
from cluster.model.units import Timestamp
from cluster.rules.services import fixed_address_problem
from cluster.store.change import NOTHING, Change, ChangePlan, Deleted
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.proxy import proxy_service
from cluster.store.state import ClusterState, awaited_ports

NEW_TASKS = "new tasks"
"""The key for all new tasks."""

NODES = "nodes"
"""The key for all nodes."""

_NETWORK = "network "
_SERVICE = "service "

PENDING_MESSAGE = "pending task scheduling"


class Allocator:
    """Gives tasks what they need before scheduling; keys for networks, services, nodes, tasks."""

    name = "allocator"
    writes = frozenset(
        {
            "Network.allocation",
            "Node.ingress_address",
            "Node.network_index",
            "Service.endpoint",
            "Task.default_log_driver",
            "Task.networks",
            "Task.status",
        }
    )

    def __init__(self) -> None:
        self._cursors = AddressCursors()
        self._lowest_free = 1  # all node indexes below it are taken

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        is_gone = isinstance(change, Deleted)
        match change.item:
            case Network() as network:
                keys = [] if is_gone or network.allocation else [_NETWORK + network.id]
                return [
                    *keys,
                    *_keys_of_waiting(state),
                    *([NODES] if _incomplete_nodes(state) else []),
                ]
            case Node() if is_gone:
                self._lowest_free = 1
                return ()
            case Node() as node:
                return [NODES] if _is_incomplete(node, ingress_network(state)) else []
            case Service() as service:
                keys = [] if is_gone else [_SERVICE + service.id]
                keys += [_SERVICE + one.id for one in _affected_by_ports(state, service)]
                keys += _keys_of_keepers(state, service.endpoint.virtual_ips)
                return [*keys, *_keys_of_waiting(state)]
            case Task() as task:
                keys = _keys_of_lasting(state, task)
                return [*keys, *self._keys_of_task(task, state, is_gone=is_gone)]
            case Attachment() as plain:
                return _keys_of_keepers(state, [plain])
            case StackRevision() as revision:
                return [_SERVICE + key for key in state.services.ids("stack", revision.stack)]
            case _:
                return ()

    def _keys_of_task(self, task: Task, state: ClusterState, *, is_gone: bool) -> Iterable[str]:
        if not is_gone and not task.status.state.is_terminal:
            return (NEW_TASKS,) if task.status.state is TaskState.NEW else ()
        if not task.networks:
            return ()
        service = state.service(task.service_id)
        keys = (
            ()
            if service is None or not _has_leftover_vip(service, state)
            else (_SERVICE + service.id,)
        )
        return (*keys, *_keys_of_waiting(state))

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return (
            *(_NETWORK + network.id for network in state.networks if network.allocation is None),
            NODES,
            *(_SERVICE + service.id for service in state.services),
            NEW_TASKS,
        )

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        if key == NEW_TASKS:
            return self._reconcile_tasks(state, now)
        if key == NODES:
            return self._reconcile_nodes(state)
        if key.startswith(_SERVICE):
            return self._reconcile_service(state, ServiceId(key.removeprefix(_SERVICE)))
        network = state.network(NetworkId(key.removeprefix(_NETWORK)))
        if network is None or network.allocation is not None:
            return NOTHING
        return ChangePlan(update=(allocated(state, network),))

    def _reconcile_nodes(self, state: ClusterState) -> ChangePlan:
        addresses = AddressAllocator(state, self._cursors)
        ingress = ingress_network(state)
        taken = state.nodes.index("index")
        while str(self._lowest_free) in taken:
            self._lowest_free += 1
        free = (index for index in count(self._lowest_free) if str(index) not in taken)
        full: NoFreeAddress | None = None
        updated = []
        for node in _incomplete_nodes(state):
            changed = node if node.network_index else replace(node, network_index=next(free))
            if ingress is None:
                changed = replace(changed, ingress_address="")
            elif not node.ingress_address and ingress.allocation is not None:
                try:
                    address = addresses.allocate(ingress, f"node {node.id}")
                    changed = replace(changed, ingress_address=address)
                except NoFreeAddress as error:
                    full = error
            if changed is not node:
                updated.append(changed)
        if full is not None and not updated:  # only after everything else was allocated
            raise full
        return ChangePlan(update=tuple(updated))

    def _reconcile_service(self, state: ClusterState, service_id: ServiceId) -> ChangePlan:
        service = state.service(service_id)
        if service is None:
            return NOTHING
        given = service
        with contextlib.suppress(ClusterError):  # a rollback whose port another service has by now
            service = with_ports(state, service)
        wanted = _networks_with_vip(state, service)
        kept = [ip for ip in service.endpoint.virtual_ips if ip.network_id in wanted]
        missing = wanted.keys() - {ip.network_id for ip in kept}
        addresses = AddressAllocator(state, self._cursors)
        for network in [n for key, n in wanted.items() if key in missing and n.allocation]:
            try:
                address = addresses.allocate(network, f"service {service.spec.name}")
            except FailedPrecondition:
                continue  # its tasks wait, and have the error
            kept.append(VirtualIp(network_id=network.id, address=address))
        lasting = lasting_addresses(state, service, addresses)
        endpoint = replace(service.endpoint, virtual_ips=tuple(kept), lasting_addresses=lasting)
        if endpoint == given.endpoint:
            return NOTHING
        return ChangePlan(update=(replace(service, endpoint=endpoint),))

    def _reconcile_tasks(self, state: ClusterState, now: Timestamp) -> ChangePlan:
        addresses = AddressAllocator(state, self._cursors)
        inheritance_of = functools.cache(functools.partial(Inheritance, state))
        updated = []
        for task in state.tasks.find("state", TaskState.NEW.name):
            if not task.is_wanted:
                continue
            try:
                inheritance = inheritance_of(task.service_id)
                networks = _allocate_attachments(state, task, addresses, inheritance)
                updated.append(_pending(state, task, networks, now))
            except ClusterError as error:
                if task.status.error != str(error):
                    status = task.status.with_error(TaskError("not-started", str(error)))
                    updated.append(replace(task, status=status))
        return ChangePlan(update=tuple(updated))


def _allocate_attachments(
    state: ClusterState, task: Task, addresses: AddressAllocator, inheritance: Inheritance
) -> tuple[NetworkAttachment, ...]:
    """Allocate the task's address in each of its networks; raise if the task has to wait."""
    if task.networks:
        return task.networks
    networks = networks_to_join(state, task.spec, task.endpoint_spec)
    if not networks:
        return ()
    service = state.service(task.service_id)
    served = {ip.network_id for ip in service.endpoint.virtual_ips} if service else set()
    for network in networks:
        name = network.spec.name
        if network.allocation is None:
            raise FailedPrecondition(f"network {name} has no subnet yet")
        if service and has_vip(service) and network.id not in served:
            if network.id not in _networks_with_vip(state, service):
                continue  # the service left the network after this task was made
            raise FailedPrecondition(
                f"network {name} has no free address for service {service.spec.name}: all of"
                f" {network.allocation.ip_range} are taken; remove some of its tasks or services,"
                " or use a network with a larger subnet"
            )
    attachments = []
    for network in networks:
        address = (
            _reserve_fixed(state, task, service, network, addresses)
            or inheritance.take(task, network, addresses)
            or addresses.allocate(network, f"task {task.name}")
        )
        place = NetworkAttachment(
            network_id=network.id, address=with_prefix_length(network, address)
        )
        if task.steps and state.tasks.count("network", place.key):
            of_steps = addresses.allocate(network, f"task {task.name}")
            place = replace(place, step_address=with_prefix_length(network, of_steps))
        attachments.append(place)
    return tuple(attachments)


def _reserve_fixed(
    state: ClusterState,
    task: Task,
    service: Service | None,
    network: Network,
    addresses: AddressAllocator,
) -> str:
    """Allocate the fixed address that the service gives the task; return "" if it gives none.

    A replacement task gets the same fixed address while its predecessor still runs. That is safe,
    because the replacement does not start before the predecessor has ended.
    """
    named = task.spec.extensions.addresses if task.spec.extensions is not None else {}
    wanted = named.get(network.spec.name)
    if service is None or fixed_address_problem(service.spec):
        wanted = None
    if (ipv6 := ipv6_subnet(network)) is not None:
        wanted6 = named_by(task.spec, network.spec.name)
        if not wanted6 and wanted:
            wanted6 = ipv6.address_of(wanted)
        if wanted6:
            addresses.reserve_ipv6(network, wanted6, task.service_id, f"task {task.name}")
    if not wanted or service is None:
        return ""
    holders = state.tasks.find("network", address_key(network.id, wanted))
    if holders and all(holder.service_id == service.id for holder in holders):
        addresses.release(network, wanted)
    return addresses.reserve(network, wanted, f"task {task.name}")


def _pending(
    state: ClusterState, task: Task, networks: tuple[NetworkAttachment, ...], now: Timestamp
) -> Task:
    assert may_move(Writer.ALLOCATOR, task.status.state, TaskState.PENDING)
    status = replace(
        task.status, state=TaskState.PENDING, timestamp=now, message=PENDING_MESSAGE
    ).with_error(NO_ERROR)
    log_driver = None
    if state.cluster is not None and task.spec.log_driver is None:
        log_driver = state.cluster.spec.task_defaults.log_driver
    return replace(task, status=status, networks=networks, default_log_driver=log_driver)


def _networks_with_vip(state: ClusterState, service: Service) -> dict[NetworkId, Network]:
    """Return the networks in which the service has a virtual IP.

    The service keeps its address in a network that it has left until its tasks there have ended.
    """
    if not has_vip(service):
        return {}
    try:
        networks = networks_to_join(state, service.spec.task_template, service.spec.endpoint_spec)
    except ClusterError:
        networks = []  # the status of its tasks has the error
    wanted = {network.id: network for network in networks}
    left = {ip.network_id for ip in service.endpoint.virtual_ips} - wanted.keys()
    if left:
        for task in state.tasks_of_service(service.id):
            if task.status.state.is_terminal:
                continue
            for attachment in task.networks:
                network = state.network(attachment.network_id)
                if attachment.network_id in left and network is not None:
                    wanted[attachment.network_id] = network
    return wanted


def _has_leftover_vip(service: Service, state: ClusterState) -> bool:
    """Whether the service has a virtual IP in a network that its spec no longer names.

    The ingress network does not count.
    """
    targets = {attachment.target for attachment in service.spec.task_template.networks}
    ingress = ingress_network(state)
    return any(
        ip.network_id not in targets and (ingress is None or ip.network_id != ingress.id)
        for ip in service.endpoint.virtual_ips
    )


def _is_incomplete(node: Node, ingress: Network | None) -> bool:
    if not node.network_index:
        return True
    if ingress is None:
        return bool(node.ingress_address)
    return not node.ingress_address and ingress.allocation is not None


def _incomplete_nodes(state: ClusterState) -> list[Node]:
    ingress = ingress_network(state)
    nodes = state.nodes
    lacking = sorted({*nodes.ids("index", "0"), *nodes.ids("address", "")})
    found = filter(None, map(nodes.get, lacking)) if ingress else nodes
    return [node for node in found if _is_incomplete(node, ingress)]


def _affected_by_ports(state: ClusterState, changed: Service) -> list[Service]:
    """Return the services that may get or lose a published port after a change of a service."""
    affected = all_waiting(state)
    proxy = proxy_service(state)
    if proxy is not None and awaited_ports(changed):
        affected.append(proxy)
    return affected


def _keys_of_lasting(state: ClusterState, task: Task) -> list[str]:
    """Return the keys of the services whose lasting addresses a task may have taken or left."""
    is_allocated = task.status.state in {TaskState.PENDING, TaskState.ASSIGNED}
    if not task.networks or (task.is_active and not is_allocated):
        return []
    keys = _keys_of_keepers(state, {*task.networks, *task.used_networks})
    if is_allocated and is_deployed_by_stack(state, task.service_name, task.service_labels):
        keys.append(_SERVICE + task.service_id)
    return keys


def _keys_of_keepers(
    state: ClusterState, used: Iterable[NetworkAttachment | VirtualIp | Attachment]
) -> list[str]:
    """Return the keys of the services that keep one of these addresses."""
    keys = sorted(address_key(one.network_id, one.address) for one in used)
    return [
        _SERVICE + owner for key in keys for owner in state.services.ids("lasting address", key)
    ]


def _keys_of_waiting(state: ClusterState) -> Iterable[str]:
    """Return the keys of new tasks and their services, which may be waiting as well."""
    waiting = state.tasks.find("state", TaskState.NEW.name)
    services = dict.fromkeys(task.service_id for task in waiting)
    return (*(_SERVICE + service_id for service_id in services), NEW_TASKS) if waiting else ()
