"""Keeps the address of a replica for its next tasks, as a container has it under Compose.

This applies to the services of compose files that do not ask for start-first, in their networks. An
ingress address stays with its task, so that ports drain as they do for all others. `allocate`
stores the addresses with the service, where they outlast ``stack stop`` and the task history.

The name of a single replica leads to its address, which is then *named*. Clients such as nginx
remember it, so the service keeps it even when no replica has it any more, and nodes treat it as a
second virtual address. A replica that starts first by default alternates between such addresses.

A replica gets a new address if its node is down while the host responds, and it has no data. The
old task probably still serves, and needs its own address until the new one does.

An address that no task holds gives way if its network is full, or if a user asks for it.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from cluster.allocator.address_allocator import AddressAllocator
from cluster.allocator.service_networks import fixed_addresses, has_vip, named_networks
from cluster.locality.silent_tasks import serves_beside_successor
from cluster.locality.task_places import TaskPlaces
from cluster.locality.update_order import starts_first_by_default
from cluster.model.ids import NodeId, ServiceId
from cluster.model.networks.network import Network
from cluster.model.services.endpoint import LastingAddress
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.state import ClusterState

MAX_FORMER_ADDRESSES: Final = 16
"""A service keeps this many named addresses without a replica in each network; the oldest go."""


def keeps_addresses(state: ClusterState, service: Service) -> bool:
    """Whether the replicas of a service keep their addresses."""
    spec = service.spec
    if spec.is_job or service.timetable is not None:
        return False
    if not is_deployed_by_stack(state, spec.name, spec.labels):
        return False
    if spec.update_config is None or spec.update_config.order != "start-first":
        return True
    return TaskPlaces(state, Timestamp(0)).volumes.has_one_writer(service)


def lasting_addresses(
    state: ClusterState, service: Service, addresses: AddressAllocator
) -> tuple[LastingAddress, ...]:
    """Return the addresses that a service keeps from now on."""
    keeps = keeps_addresses(state, service)
    if not keeps and not service.endpoint.lasting_addresses:
        return ()
    tasks = _tasks_of_replicas(state, service)
    result: list[LastingAddress] = []
    for network in named_networks(state, service.spec.task_template):
        if network.allocation is None:
            continue
        stored = [
            lasting
            for lasting in service.endpoint.lasting_addresses
            if lasting.network_id == network.id
            if not addresses.is_held_by_others(network, lasting.address, service.id)
        ]
        places = _addresses_by_place(state, service, tasks, network, stored) if keeps else {}
        is_single = keeps and service.spec.has_one_replica and has_vip(service)
        if is_single and not places and service.spec.replicas:
            places = _before_first_task(service, network, addresses)
        result += _merged(network, stored, places, is_named=is_single and len(places) == 1)
    return tuple(result)


class Inheritance:
    """The lasting addresses that the new tasks of one service may take."""

    def __init__(self, state: ClusterState, service_id: ServiceId) -> None:
        self._state = state
        self._placed: dict[tuple[str, str], LastingAddress] = {}  # by network and place
        self._spare: list[LastingAddress] = []
        self._former: list[LastingAddress] = []
        service = state.service(service_id)
        if service is None or not keeps_addresses(state, service):
            return
        stored = service.endpoint.lasting_addresses
        self._starts_first = starts_first_by_default(state, service)
        if self._starts_first:  # new addresses would push out those that clients remember
            self._former = [one for one in stored if not one.place]
        self._placed = {(one.network_id, one.place): one for one in stored if one.place}
        if stored and not service.spec.is_global:  # slots are numbered anew after a stop
            places = {str(task.place) for task in _tasks_of_replicas(state, service)}
            self._spare = [one for one in self._placed.values() if one.place not in places]

    def take(self, task: Task, network: Network, addresses: AddressAllocator) -> str:
        """Allocate the address of the task's replica; return "" if it needs a new one."""
        own = self._placed.get((network.id, str(task.place)))
        for lasting in ([own] if own else self._spare) + self._former:
            holders = self._state.tasks.find("network", lasting.key)
            is_free = lasting.network_id == network.id and all(
                self._leaves_before(holder, task) for holder in holders
            )
            if is_free and addresses.inherit(network, lasting.address, task.service_id):
                return lasting.address
        return ""

    def _leaves_before(self, holder: Task, task: Task) -> bool:
        """Whether the orchestrator lets a task run only once a holder has ended or is given up."""
        if serves_beside_successor(self._state, holder):
            return False
        if holder.place == task.place and not self._starts_first:
            return not holder.is_wanted or task.desired_state is TaskState.READY
        node = self._state.node(holder.node_id)
        return not holder.is_wanted and (node is None or node.status.state == "down")


def _tasks_of_replicas(state: ClusterState, service: Service) -> list[Task]:
    """Return the tasks of the slots that a service has, the oldest first."""
    tasks = state.tasks_of_service(service.id)
    staying = (task for task in tasks if task.desired_state < TaskState.REMOVE)
    return sorted(staying, key=lambda task: task.meta.created_at)


def _addresses_by_place(
    state: ClusterState,
    service: Service,
    tasks: list[Task],
    network: Network,
    stored: Iterable[LastingAddress],
) -> dict[str, str]:
    """Return each replica's address: that of its newest active task, or else the stored one."""
    current = {
        str(task.place): attachment.address.partition("/")[0]
        for task in tasks
        for attachment in task.networks
        if task.is_active and attachment.network_id == network.id
    }
    taken = set(current.values())
    places = {str(task.place) for task in tasks}
    has_all_slots = 0 < service.spec.replicas <= len(places)

    def may_return(place: str) -> bool:
        if service.spec.is_global:
            return state.node(NodeId(place)) is not None
        return place in places or not has_all_slots or len(current) < len(places)

    waiting = (one for one in stored if one.place and one.address not in taken)
    return {one.place: one.address for one in waiting if may_return(one.place)} | current


def _before_first_task(
    service: Service, network: Network, addresses: AddressAllocator
) -> dict[str, str]:
    """Give a single replica its address now, as its dependencies may look its name up first."""
    if network.spec.name in fixed_addresses(service.spec):
        return {}
    address = addresses.allocate_unused(network)
    return {"1": address} if address else {}


def _merged(
    network: Network, stored: list[LastingAddress], places: dict[str, str], *, is_named: bool
) -> Iterator[LastingAddress]:
    """Yield the named addresses that have no replica any more, and then those of the replicas."""
    place_of = {address: place for place, address in sorted(places.items())}
    named = {lasting.address: lasting for lasting in stored if lasting.is_named}
    former = [replace(named[address], place="") for address in named if address not in place_of]
    yield from former[-MAX_FORMER_ADDRESSES:]
    for address, place in place_of.items():
        yield LastingAddress(
            network_id=network.id,
            address=address,
            place=place,
            is_named=is_named or address in named,
        )
