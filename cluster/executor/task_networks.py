"""Finds out which interfaces the container of a task gets, and has the engine's networks created.

`container` uses the result for its requests (`network_payload`). A container has one interface for
each of its own networks. It has another in the ingress network only if no router can hold that
address for it, or if the container exists with that interface already.
"""

from cluster.engine.engine import Engine
from cluster.errors import FailedPrecondition, Unavailable
from cluster.executor.engine_networks import EngineNetworks, NetworkSource
from cluster.executor.observed_container import gateway_options
from cluster.executor.payloads.create_payload import driver_options
from cluster.executor.payloads.network_payload import JoinedNetwork, with_dead_end, without_ingress
from cluster.executor.payloads.reserved_names import with_reserved_names
from cluster.model.networks.ipv6 import named_by
from cluster.model.networks.network_view import INGRESS_OPTION
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task


class TaskNetworks:
    """The networks of one task."""

    def __init__(
        self, task: Task, engine: Engine, source: NetworkSource, on_engine: EngineNetworks
    ) -> None:
        self._task = task
        self._engine = engine
        self._source = source
        self._on_engine = on_engine

    async def ensure(self, container_id: str) -> list[JoinedNetwork]:
        """Return the networks to join, which now exist; the ID is "" if there is no container yet.

        Raises:
            FailedPrecondition: ``stack-netd`` does not run on this node.
        """
        task = self._task
        if not task.networks:
            return []
        if not self._source.is_available():
            raise FailedPrecondition(
                "this node cannot join the task to its networks: stack-netd does not run here; "
                "start it, then the Docker Engine, then stackd"
            )
        await self._source.wait_task_networks(task)
        networks = [await self._describe(attachment) for attachment in task.networks]
        if any(joined.is_ingress for joined in networks) and await self._may_link(container_id):
            networks = without_ingress(task, networks)
        networks = with_dead_end(task, networks, (await self._engine.running()).newest)
        created = [joined._replace(engine_name=await self._create(joined)) for joined in networks]
        return with_reserved_names(created, stack_of(task.service_labels))

    async def wait_addresses(self) -> None:
        """Wait until this node has taken the task's addresses from its predecessor.

        Raises:
            Unavailable: the leader has yet to hear that the task's steps are over.
        """
        await self._source.wait_task_networks(self._task)
        for attachment in self._task.networks:
            network = self._source.network(attachment.network_id)
            if network is None or not attachment.step_address or attachment.is_of_steps:
                continue
            shown = {task.address for task in network.tasks if task.task_id == self._task.id}
            if attachment.address.partition("/")[0] not in shown:
                raise Unavailable(f"waiting for its address in network {network.name}")

    async def _describe(self, attachment: NetworkAttachment) -> JoinedNetwork:
        task = self._task
        network = self._source.network(attachment.network_id)
        if network is None:
            raise Unavailable(f"network {attachment.network_id} has just been removed")
        joined = JoinedNetwork(
            attachment,
            network,
            is_ingress=self._source.is_ingress(network.id),
            engine_name=network.name,
            options=driver_options(task, network.id),
            task_id=task.id,
        )
        if network.ipv6 is None:
            return joined
        version = (await self._engine.running()).newest
        named = "" if attachment.is_of_steps else named_by(task.spec, network.name)
        return joined._replace(address6=named, api_version=version)

    async def _may_link(self, container_id: str) -> bool:
        if not container_id:
            return True
        return INGRESS_OPTION in gateway_options(await self._engine.inspect(container_id))

    async def _create(self, joined: JoinedNetwork) -> str:
        if joined.is_ingress:
            return await self._on_engine.ensure_private(joined.network, self._task.id)
        return await self._on_engine.ensure(joined.network)
