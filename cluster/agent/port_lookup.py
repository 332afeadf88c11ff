"""Tells the leader which ports this host's firewall closes, and which of them Compose has served.

`cluster.dispatcher.node_firewalls` is the leader's side. `stack-netd` reads the firewall.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError
from cluster.model.messages.closed_ports import PortsOrder, PortsReport

_PROJECT_LABEL: Final = "com.docker.compose.project"
_ALL_ADDRESSES: Final = ("", "0.0.0.0", "::")  # noqa: S104 - nothing is bound here


class PortLookup(NamedTuple):
    """Answers the leader's orders; what cannot be found out is left out of the report."""

    engine: Engine
    network_process: NetworkProcessClient

    async def respond(self, order: PortsOrder) -> PortsReport:
        """Return the report on the ports of an order."""
        closed: Mapping[str, str] = {}
        served: tuple[str, ...] = ()
        with suppress(ClusterError):
            closed = await self.network_process.closed_ports(order)
        if order.project:
            with suppress(ClusterError, TimeoutError):
                served = await self._served_ports(order)
        return PortsReport(closed=closed, served=served)

    async def _served_ports(self, order: PortsOrder) -> tuple[str, ...]:
        """Return the ports of an order that its project's containers publish, also stopped ones.

        After ``docker compose down`` nothing tells which ports the project had. The site is down
        then, so the stack that follows it keeps all of its ports.
        """
        filters = {"label": [f"{_PROJECT_LABEL}={order.project}"]}
        containers = await self.engine.list_containers(filters)
        if not containers:
            is_successor = order.is_new_stack and await self._has_had(order.project)
            return order.ports if is_successor else ()
        published: set[str] = set()
        for container in containers:
            inspected = await self.engine.inspect(container["Id"])
            for target, bindings in (inspected["HostConfig"].get("PortBindings") or {}).items():
                protocol = target.partition("/")[2]
                public = (one for one in bindings or () if one.get("HostIp", "") in _ALL_ADDRESSES)
                published.update(f"{one.get('HostPort')}/{protocol}" for one in public)
        return tuple(port for port in order.ports if port in published)

    async def _has_had(self, project: str) -> bool:
        """Whether the engine's volumes or its latest events show a project of Compose."""
        labels = [volume.get("Labels") or {} for volume in await self.engine.list_volumes()]
        events = await self.engine.past_events(0)
        labels += (event.get("Actor", {}).get("Attributes") or {} for event in events)
        return any(one.get(_PROJECT_LABEL) == project for one in labels)
