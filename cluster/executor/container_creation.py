"""Makes the container of a task on the engine, from the request that `container` has checked.

It pulls the image if necessary (`task_images`), and adds to the request what depends on the image.

This module matches text of the Docker Engine.
"""

from collections.abc import Callable
from typing import Any

from cluster.engine.api_version import ApiVersion
from cluster.engine.engine import Engine
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable
from cluster.executor.host_names.replica_names import with_host_name
from cluster.executor.images.task_images import image_user
from cluster.executor.node_parts import NodeParts
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.executor.payloads.front_payload import needs_ports, with_ports
from cluster.executor.payloads.host_address import with_host_address
from cluster.executor.volumes.node_volumes import check_needed
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.networks.network_view import SHORT_ID
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.runtime.log import log
from stack.engine_api.databases import is_database
from stack.engine_api.docker_phrases import NO_SUCH_IMAGE
from stack.engine_api.well_known import TASK_ID_LABEL


class ContainerCreation:
    """The creation of one task's container."""

    def __init__(self, task: Callable[[], Task], node: NodeParts, *, has_login: bool) -> None:
        """Ask `task` for the newest assignment, which may arrive during a pull.

        `has_login` says whether the login of the service is for the registry of the image.
        """
        self._newest_task = task
        self._node = node
        self._has_login = has_login
        self._engine = node.engine
        self._monitor = node.monitor

    @property
    def _task(self) -> Task:
        return self._newest_task()

    async def create(self, payload: dict[str, Any], api_version: ApiVersion) -> None:
        """Create the container, and pull its image first if the pull policy calls for that."""
        image = str(payload["Image"])
        pull_policy = extensions_of(self._task.spec).pull_policy
        if pull_policy == "always":
            payload["Image"] = await self._node.images.pull(image, self._login())
        elif not pull_policy:
            container = self._task.spec.container
            if not is_database(image, (*container.command, *container.args)):
                user = image_user(self._task)
                version = self._task.spec_version
                await self._node.images.refresh(image, self._login(), user, version)
            payload["Image"] = self._node.images.likely_name(image)
        try:
            await self._create(payload, api_version)
        except NotFound as error:
            if "image" not in str(error).lower():
                raise
            if pull_policy == "never" and not await self._node.images.is_on_managers(image):
                raise NotFound(
                    f"{NO_SUCH_IMAGE}: {image} (its pull_policy is never: load it on this node, or "
                    "allow pulling)"
                ) from error
            payload["Image"] = await self._node.images.pull(image, self._login())
            await self._create(payload, api_version)

    def _login(self) -> RegistryAuth | None:
        return self._node.source.registry_auth(self._task.service_id) if self._has_login else None

    async def _create(self, payload: dict[str, Any], api_version: ApiVersion) -> None:
        if self._task.networks and needs_ports(payload):
            config = await self._engine.image_config(payload["Image"])
            payload = with_ports(payload, self._task, config)
        node = await self._node.describe()
        payload = await self._node.slots.mounted(self._task, payload)
        payload = await self._node.databases.mounted(self._task, self._node.source, payload)
        payload = await with_host_name(self._engine, self._task, node, payload)
        payload = with_host_address(payload, self._task)
        await check_needed(self._engine, self._task, payload)  # last, as a pull may take minutes
        container_id = await self._create_named(payload, api_version)
        await self._node.slots.note_made(self._task, payload)
        self._monitor.record_created(self._task.id, container_id, payload.get("Hostname", ""))

    async def _create_named(self, payload: dict[str, Any], api_version: ApiVersion) -> str:
        """Create the container. If the task already has one of that name, return its ID."""
        name = self._task.container_name
        try:
            return await self._engine.create(name, payload, api_version)
        except FailedPrecondition as error:
            log.info("container name is taken", task=self._task.id, error=str(error))
        except InvalidArgument as error:
            if error.task_reason != "no-bind-source":
                raise
            advice = (
                "it is not created, even with create_host_path, so that no task starts without its "
                "data: keep the service on the node that has the path "
                "(deploy.placement.constraints), or use a volume or a config"
            )
            raise InvalidArgument(f"{error}: {advice}").because(error.task_reason) from error
        if (adopted := await self._adopt_or_remove(name)) is not None:
            return adopted
        return await self._engine.create(name, payload, api_version)

    async def _adopt_or_remove(self, name: str) -> str | None:
        """Return the ID of the container that has the task's name, if it is the task's own.

        It exists unnoticed if the response to its creation was lost. A dead one is removed.
        """
        try:
            found = await self._engine.inspect(name)
        except NotFound:
            return None
        labels = found["Config"].get("Labels") or {}
        if labels.get(TASK_ID_LABEL) != self._task.id or CLUSTER_LABEL not in labels:
            raise FailedPrecondition(
                f"container name {name} is in use by another container "
                f"({found['Id'][:SHORT_ID]}): remove or rename that one"
            )
        if found["State"]["Status"] in {"dead", "removing"}:
            await remove_container(self._engine, found["Id"])
            return None
        await self._monitor.refresh(self._task.id, found["Id"])
        return str(found["Id"])


async def remove_container(engine: Engine, container_id: str) -> None:
    """Remove a container, running or not, if it still exists.

    Raises:
        Unavailable: the engine cannot be reached, or the removal is already in progress.
    """
    try:
        await engine.remove(container_id)
    except NotFound:
        return
    except FailedPrecondition as error:
        raise Unavailable(str(error)) from error
