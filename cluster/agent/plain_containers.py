"""Attaches containers that users start without a service to the cluster's networks.

These are plain containers, for example of ``docker run``. `cluster.api` requests attachments for
them, `session` carries the requests to the leader. Their endpoints are read from the local engine
and reported to the managers.

Each report lists all endpoints on the engine, so a lost report does no harm: the managers release
the endpoints that the next one does not list.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from cluster.agent.node_networks import NodeNetworks
from cluster.agent.session import Session
from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition, NotFound
from cluster.model.ids import NetworkId, TaskId
from cluster.model.networks.attachment import PlainAttachment, PlainEndpoint
from cluster.model.networks.network_view import (
    ADDRESS6_OPTION,
    ADDRESS_OPTION,
    ATTACHMENT_OPTION,
    DRIVER_NAME,
    NETWORK_OPTION,
    SHORT_ID,
    NetworkView,
)
from cluster.rpc import methods
from cluster.rpc.messages import AttachRequest, AttachResponse, PlainContainersRequest
from cluster.runtime.log import log
from cluster.runtime.task_group import unavailable_after
from stack.engine_api.well_known import TASK_ID_LABEL

REQUEST_TIMEOUT_S: Final = 10.0
NETWORK_TIMEOUT_S: Final = 20.0
"""Limit for the creation of a network that this node has not joined before."""

RETRY_PAUSE_S: Final = 1.0
REPORT_INTERVAL_S: Final = 30.0

CreateNetwork = Callable[[NetworkView], Awaitable[str]]
"""Creates a network of the cluster on the engine unless it exists; returns its name there."""

EVENTS: Final = ("create", "start", "die", "destroy", "rename", "connect", "disconnect")


@dataclass(eq=False, repr=False)
class PlainContainers:
    """The attachments of this node's plain containers; the API's `NetworkAttachments`."""

    _session: Session
    _networks: NodeNetworks
    _engine: PlainContainerMonitor
    _created: set[TaskId] = field(default_factory=set)  # used by containers, not yet reported

    async def attach(self, network: str, address: str, address6: str) -> PlainAttachment:
        request = AttachRequest(network=network, address=address, address6=address6)
        attached = await self._session.call(methods.ATTACH, request, timeout_s=REQUEST_TIMEOUT_S)
        try:
            return await self._prepare_network(attached)
        except BaseException:
            await self.release(attached.attachment_id)
            raise

    async def release(self, attachment_id: TaskId) -> None:
        try:
            endpoints = await self._engine.plain_endpoints()
            request = PlainContainersRequest(endpoints=endpoints, released=(attachment_id,))
            await self._session.call(methods.PLAIN_CONTAINERS, request, timeout_s=REQUEST_TIMEOUT_S)
        except ClusterError as error:  # the managers release it after a while
            log.info("cannot release a network endpoint yet", reason=str(error))

    def confirm(self, attachment_id: TaskId) -> None:
        self._created.add(attachment_id)
        self._engine.note_change()

    async def run(self) -> None:
        """Report the endpoints to the managers until cancelled."""
        reported: tuple[PlainEndpoint, ...] | None = None
        is_due = True  # a report is needed even if the endpoints stay the same
        while True:
            try:
                created = frozenset(self._created)  # before the engine lists them
                endpoints = await self._engine.plain_endpoints()
                removed = created - {endpoint.id for endpoint in endpoints}
                if is_due or removed or endpoints != reported:
                    request = PlainContainersRequest(
                        endpoints=endpoints, released=tuple(sorted(removed))
                    )
                    response = await self._session.call(
                        methods.PLAIN_CONTAINERS, request, timeout_s=REQUEST_TIMEOUT_S
                    )
                    reported = endpoints
                    is_due = bool(endpoints) or response.unseen > 0
                self._created -= created
            except ClusterError:
                is_due = True
                await asyncio.sleep(RETRY_PAUSE_S)
                continue
            with suppress(TimeoutError):
                async with asyncio.timeout(REPORT_INTERVAL_S if is_due else None):
                    await self._engine.wait_plain_change()
                is_due = False

    async def _prepare_network(self, attached: AttachResponse) -> PlainAttachment:
        """Wait for an attachment's network, create it on the engine, and return the attachment."""
        if not self._networks.is_available():
            raise FailedPrecondition(
                "this node cannot join containers to the cluster's networks: stack-netd does not "
                "run here; start it, then the Docker Engine, then stackd"
            )
        late = f"is not ready on this node after {NETWORK_TIMEOUT_S:.0f} s; try again"
        async with unavailable_after(NETWORK_TIMEOUT_S, f"network {attached.network_id} {late}"):
            network = await self._networks.wait_network(attached.network_id)
        return PlainAttachment(
            attachment_id=attached.attachment_id,
            network_name=await self._engine.create_network(network),
            gateway=network.gateway,
            address=attached.address,
            ipv6=network.ipv6,
            address6=attached.address6,
        )


class PlainContainerMonitor:
    """The endpoints of plain containers, and when to list them again."""

    def __init__(self, engine: Engine, create_network: CreateNetwork) -> None:
        self._engine = engine
        self.create_network = create_network
        self._changed = asyncio.Event()
        self._tasks: set[str] = set()  # IDs of the containers of tasks, until they are removed
        self._members: set[str] = set()  # IDs of plain containers that have been in a network
        # The engine reports a connection before its listing contains it.
        self._connected: set[str] = set()

    async def run(self) -> None:
        """Follow the engine's events until cancelled."""
        filters = {"type": ["container", "network"], "event": list(EVENTS)}
        while True:
            try:
                async with self._engine.events(filters) as events:
                    self._tasks.clear()
                    self._members.clear()
                    self._changed.set()
                    async for event in events:
                        self._on_event(event)
            except ClusterError:  # `container_monitor` logs it
                await asyncio.sleep(RETRY_PAUSE_S)

    def _on_event(self, event: dict[str, Any]) -> None:
        """Notice what changes a plain container in a network of the cluster, and nothing else."""
        action = event.get("Action")
        container = event["Actor"]["ID"]
        attributes = event["Actor"].get("Attributes") or {}
        if event.get("Type") == "network":
            container = attributes.get("container")
            if container and attributes.get("type") == DRIVER_NAME and container not in self._tasks:
                self._connected.add(container)
                self._changed.set()
            return
        if container in self._members:
            self._changed.set()
        if action == "destroy":
            self._tasks.discard(container)
            self._members.discard(container)
        elif TASK_ID_LABEL in attributes:
            self._tasks.add(container)

    def note_change(self) -> None:
        """Note that a container got an endpoint; the engine has no event for a stopped one."""
        self._changed.set()

    async def wait_plain_change(self) -> None:
        """Wait until the endpoints may have changed since the last call."""
        await self._changed.wait()
        self._changed.clear()

    async def plain_endpoints(self) -> tuple[PlainEndpoint, ...]:
        """Return the endpoints of all plain containers, stopped ones too.

        Raises:
            ClusterError: the engine cannot list them; retry.
        """
        connected = frozenset(self._connected)
        networks = await self._engine.list_networks({"driver": [DRIVER_NAME]})
        ids = {n["Name"]: (n.get("Options") or {}).get(NETWORK_OPTION, "") for n in networks}
        listed = await self._engine.list_containers({"network": list(ids)}) if ids else ()
        self._tasks |= {one["Id"] for one in listed if TASK_ID_LABEL in (one.get("Labels") or {})}
        found: list[PlainEndpoint] = []
        for container in ({one["Id"] for one in listed} | connected) - self._tasks:
            self._members.add(container)  # first, so that no event after the inspection is missed
            try:
                inspected = await self._engine.inspect(container)
            except NotFound:
                self._members.discard(container)
                continue
            if TASK_ID_LABEL not in (inspected["Config"].get("Labels") or {}):
                found += endpoints_of(inspected, ids)
        self._connected -= connected
        return tuple(sorted(found, key=lambda endpoint: endpoint.id))


def endpoints_of(inspected: dict[str, Any], ids: Mapping[str, str]) -> Iterator[PlainEndpoint]:
    """Read the endpoints of a container from ``GET /containers/ID/json``.

    `ids` are the cluster's IDs of networks by the engine's names.
    """
    networks = (inspected.get("NetworkSettings") or {}).get("Networks") or {}
    container_id = inspected["Id"]
    resolvers = (inspected.get("HostConfig") or {}).get("Dns") or ()
    for name, settings in networks.items():
        options = settings.get("DriverOpts") or {}
        if attachment_id := options.get(ATTACHMENT_OPTION):
            aliases = {*(settings.get("Aliases") or ()), container_id[:SHORT_ID]}
            yield PlainEndpoint(
                id=TaskId(attachment_id),
                container_id=container_id,
                name=inspected["Name"].removeprefix("/"),
                aliases=tuple(sorted(aliases)),
                is_running=bool(inspected["State"]["Running"]),
                has_resolvers=len(resolvers) > 1,  # the first is the network's
                network_id=NetworkId(ids.get(name, "")),
                address=options.get(ADDRESS_OPTION, ""),
                address6=options.get(ADDRESS6_OPTION, "").partition("/")[0],
            )
