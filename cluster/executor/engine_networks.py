"""Creates the cluster's networks on the local engine for the tasks, and removes unused ones.

`task_networks` joins a task to them. The networks themselves are the work of ``stack-netd``, the
engine's driver for them.

The engine lets the containers of one of its networks find each other by their host names, and all
stacks share the ingress network. So a task that needs an interface there joins a private network of
the engine, which lasts as long as its container. ``stack-netd`` takes all of them for one network.

To *reserve* the name of a network is to keep a network of that name which nothing can join.
`cluster.locality.reserved_networks` says where and why.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from cluster.engine.engine import Engine
from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    NotFound,
    PermissionDenied,
    Unavailable,
)
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.executor.payloads.network_payload import network_request
from cluster.model.ids import ClusterId, NetworkId, TaskId
from cluster.model.networks.network_view import (
    ADDRESS_OPTION,
    DRIVER_NAME,
    NETWORK_OPTION,
    SHORT_ID,
    STACK_LABEL,
    NetworkView,
    ReservedNames,
)
from cluster.model.networks.port_guard import ContainerGuards
from cluster.model.tasks.task import Task
from cluster.runtime.log import log
from cluster.runtime.shared_calls import SharedCalls
from stack.engine_api.well_known import TASK_ID_LABEL

_COMPOSE_KEY_LABEL: Final = "com.docker.compose.network"
"""Compose fails on a network in which this label is not its own, and shows the value."""


class NetworkSource(Protocol):
    """Provides the networks of the cluster as this node knows them."""

    def is_available(self) -> bool:
        """Whether tasks of this node can join them."""

    def network(self, network_id: NetworkId) -> NetworkView | None:
        """Return a network if it is ready for tasks, otherwise None."""

    def is_ingress(self, network_id: NetworkId) -> bool:
        """Whether it is the network of published ports."""

    async def wait_task_networks(self, task: Task) -> None:
        """Wait until all networks of a task are ready.

        The newest view must be applied, not only one with these networks: a pending view might
        remove them again.

        Raises:
            Unavailable: that takes too long; the message says which network and why.
        """

    async def guard_ports(self, guards: ContainerGuards) -> None:
        """Have the node refuse ports of a container to all but their allowed sources.

        Raises:
            Unavailable: ``stack-netd`` does not respond.
            FailedPrecondition: it cannot do so, as when another program has a port.
        """


class EngineNetworks:
    """The networks of the engine that represent those of the cluster."""

    def __init__(self, engine: Engine, cluster_id: ClusterId) -> None:
        """Manage the networks of `engine` that have a cluster's label.

        Networks of a former cluster count as unused, since a node is in one cluster at a time.
        """
        self._engine = engine
        self._cluster_id = cluster_id
        self._lock = asyncio.Lock()
        self._ensuring: SharedCalls[str] = SharedCalls()

    async def ensure(self, network: NetworkView) -> str:
        """Create the engine's network unless it exists.

        Returns:
            Its name on the engine. It has a suffix if an old network of that name is stuck.

        Raises:
            FailedPrecondition: a network that no cluster created has the name.
            Unavailable: a removed network had the name, and its last container is still stopping.
            ClusterError: the engine rejects the request.
        """
        return await self._ensuring.call(network.id, lambda: self._ensure(network))

    async def _ensure(self, network: NetworkView) -> str:
        async with self._lock:
            listed = await self._engine.list_networks({"name": [network.name]})
            for found in listed:
                if (found.get("Options") or {}).get(NETWORK_OPTION) == network.id:
                    return str(found["Name"])
            name = network.name
            for found in listed:
                if found["Name"] == network.name:  # the filter also matches parts of names
                    name = await self._free_name(network, found)
            request = network_request(network, self._cluster_id)
            await self._engine.create_network({**request, "Name": name})
            log.info("network created on the engine", network=network.name, name=name)
            return name

    async def ensure_private(self, network: NetworkView, task_id: TaskId) -> str:
        """Create the private network through which a task joins `network`, and return its name.

        Raises:
            ClusterError: the engine rejects the request.
        """
        name = f"{network.name}.{task_id}"
        request = network_request(network, self._cluster_id)
        labels = {**request["Labels"], TASK_ID_LABEL: task_id}
        async with self._lock:
            if not await self._engine.list_networks({"label": [f"{TASK_ID_LABEL}={task_id}"]}):
                await self._engine.create_network({**request, "Name": name, "Labels": labels})
        return name

    async def remove_private(self, is_gone: Callable[[TaskId], bool]) -> None:
        """Remove the private networks of the tasks that are gone.

        One that the engine does not release harms no other task, and waits for the next sweep.

        Raises:
            ClusterError: the engine does not respond.
        """
        for found in await self._engine.list_networks({"label": [TASK_ID_LABEL]}):
            if _is_ours(found) and is_gone(found["Labels"][TASK_ID_LABEL]):
                with log.warning_on(FailedPrecondition, event="cannot remove a task's network"):
                    await self._remove(found["Id"])

    async def _free_name(self, network: NetworkView, former: dict[str, Any]) -> str:
        """Remove the network that has the name, and return the name for the new one.

        When many containers start and stop at once, Docker Engine may lose count of a network's
        endpoints, and cannot remove the network until it is restarted. Such a network is empty and
        may stay; the new one gets a unique name.
        """
        if not (_is_ours(former) or _is_reservation(former)):
            short_id = former["Id"][:SHORT_ID]
            raise FailedPrecondition(
                f"network {network.name}: this node's engine has a network of that name already "
                f"({short_id}); remove it there, with 'docker compose down' "
                f"(without -v) or 'docker network rm {short_id}'"
            )
        try:
            await self._remove(former["Id"])
        except FailedPrecondition as error:
            if await self._engine.network_members(former["Id"]):
                raise Unavailable(str(error)) from error  # its last container is still stopping
            try:
                await self._remove(former["Id"])  # the last container may just have left
            except FailedPrecondition:
                log.warning("the engine cannot remove an empty network", reason=str(error))
                return f"{network.name}.{network.id}"
        return network.name

    async def join(self, container_id: str, endpoints: Mapping[str, dict[str, Any]]) -> None:
        """Connect a container to the networks that it has not joined.

        The container has not been started. `endpoints` maps the engine's network names to settings.

        Raises:
            ClusterError: the engine rejects the request.
        """
        if not endpoints:
            return
        inspected = await self._engine.inspect(container_id)
        present = (inspected.get("NetworkSettings") or {}).get("Networks") or {}
        # An earlier release may have connected it to the ingress network under another name.
        addresses = set(map(_address_in, present.values())) - {""}
        for name, settings in endpoints.items():
            if name not in present and _address_in(settings) not in addresses:
                await self._engine.connect(name, container_id, settings)

    async def disconnect_plain_containers(self) -> None:
        """Disconnect the containers that are not tasks, as the node leaves the cluster.

        They keep running, as in Docker Swarm, and can be restarted. Stopped ones are disconnected
        too: without its network a container does not start.
        """
        try:
            listed = await self._engine.list_networks({"label": [CLUSTER_LABEL]})
            ours = {found["Name"] for found in listed if _is_ours(found)}
            containers = await self._engine.list_containers({}) if ours else []
        except ClusterError as error:
            log.warning("cannot list the containers in networks", error=str(error))
            return
        for container in containers:
            joined = (container.get("NetworkSettings") or {}).get("Networks") or {}
            is_task = TASK_ID_LABEL in (container.get("Labels") or {})
            for name in () if is_task else sorted(ours & joined.keys()):
                facts = {"container": container["Id"], "network": name}
                try:
                    await self._engine.disconnect(name, container["Id"])
                except ClusterError as error:
                    log.warning("cannot disconnect a container", error=str(error), **facts)
                else:
                    log.info("container disconnected", **facts)

    async def remove_unused(
        self, is_wanted: Callable[[NetworkId], bool], reserved: ReservedNames | None = None
    ) -> None:
        """Remove the networks of any cluster that are not wanted, and reserve only these names.

        Raises:
            ClusterError: some are left, or not reserved yet; retry later.
        """
        failure: ClusterError | None = None
        async with self._lock:
            listed = await self._engine.list_networks({"label": [CLUSTER_LABEL]})
            stacks = _stacks_by_name(reserved or {}, listed)
            for found in listed:
                network_id = (found.get("Options") or {}).get(NETWORK_OPTION, "")
                is_unused = _is_ours(found) and not is_wanted(network_id)
                is_released = _is_reservation(found) and found["Name"] not in stacks
                if not (is_unused or is_released):
                    continue
                try:
                    await self._remove(found["Id"])
                except ClusterError as error:
                    failure = error
            await self._reserve(stacks)
        if failure is not None:
            raise failure

    async def _reserve(self, stacks: Mapping[str, str]) -> None:
        """Reserve those of these names that no network has, each for its stack."""
        listed = await self._engine.list_networks({}) if stacks else []
        for name in sorted(stacks.keys() - {found["Name"] for found in listed}):
            stack = stacks[name]
            reason = f"reserved, as this node has or had data of the stack {stack}"
            labels = {CLUSTER_LABEL: self._cluster_id, STACK_LABEL: stack}
            await self._engine.reserve_network_name(name, {**labels, _COMPOSE_KEY_LABEL: reason})

    async def _remove(self, network_id: str) -> None:
        try:
            await self._engine.remove_network(network_id)
        except NotFound:
            return
        except PermissionDenied as error:  # it has containers
            raise FailedPrecondition(str(error)) from error


def _stacks_by_name(reserved: ReservedNames, listed: list[dict[str, Any]]) -> dict[str, str]:
    """Return the names to reserve, each with its stack; `listed` are the cluster's networks."""
    stacks = {name: stack for stack, names in reserved.items() for name in names}
    for network in listed:
        stack = network["Labels"].get(STACK_LABEL, "")
        if stack in reserved and not reserved[stack]:
            stacks[network["Name"]] = stack
    return stacks


def _address_in(endpoint: Mapping[str, Any]) -> str:
    return str((endpoint.get("DriverOpts") or {}).get(ADDRESS_OPTION, ""))


def _is_reservation(network: dict[str, Any]) -> bool:
    return bool(network.get("ConfigOnly")) and STACK_LABEL in (network.get("Labels") or ())


def _is_ours(network: dict[str, Any]) -> bool:
    return network.get("Driver") == DRIVER_NAME and CLUSTER_LABEL in (network.get("Labels") or ())
