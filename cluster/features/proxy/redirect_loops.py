"""Asks each domain whether it redirects to itself, and stores the answer with its service.

The leader asks the proxy at its own node's port, so DNS and certificates play no part. It asks when
other tasks have begun to serve the domain, and again at growing pauses until the answer is good.
`cluster.store.service_domains` reads the result.
"""

import asyncio
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Final

import aiohttp
from msgspec.structs import replace

from cluster.errors import ClusterError
from cluster.features.interface import ManagerContext
from cluster.features.proxy.deliveries import running_replicas
from cluster.features.proxy.pace import Pace
from cluster.model.ids import ServiceId
from cluster.model.services.service import RedirectLoops, Service
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.store.proxy import lacking_ports
from cluster.store.service_domains import served_by
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import HttpRoute, routes_of
from stack.engine_api.proxy import HTTPS_PORT, WILDCARD

PAUSE_S: Final = 1.0
"""The proxy reaches a new task within this time, and two of them fit into a deployment's end."""

_GAP_S: Final = 0.005
"""A new leader asks about every service, and a TLS handshake takes a part of this time."""

_MAX_PAUSE_S: Final = 60.0
_TIMEOUT_S: Final = 10.0
_UNSERVED: Final = range(HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT + 1)


class LoopWatch:
    """Watches all domains during one term of a leader."""

    def __init__(self, manager: ManagerContext) -> None:
        self._store = manager.store
        self._pace = Pace(_GAP_S)

    async def run(self) -> None:
        """Keep one question going for each service and set of tasks, until cancelled."""
        questions: dict[tuple[ServiceId, str], asyncio.Task[None]] = {}
        revision = None
        async with TaskGroup() as group:
            while True:
                await asyncio.sleep(PAUSE_S)
                state = self._store.view()
                if state.revision == revision:
                    continue
                revision = state.revision
                sites = {(site.id, served_by(state, site)): site for site in _sites(state)}
                for key in questions.keys() - sites.keys():
                    questions.pop(key).cancel()
                for key in sites.keys() - questions.keys():
                    questions[key] = group.create_task(self._ask(sites[key], key[1]))

    async def _ask(self, service: Service, tasks: str) -> None:
        routes = [route for route in routes_of(service.spec.labels) if _can_ask(route)]
        pause_s = PAUSE_S
        while True:
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _MAX_PAUSE_S)
            await self._pace.wait()
            answers = {route.address: await redirects_to_itself(route) for route in routes}
            addresses = tuple(address for address, loops in answers.items() if loops)
            found = RedirectLoops(addresses=addresses, served_by=tasks) if addresses else None
            with log.warning_on(ClusterError, event="cannot store a redirect loop"):
                await self._store.update(partial(_write, service.id, found))
                if all(loops is False for loops in answers.values()):
                    return


async def redirects_to_itself(route: HttpRoute, port: int = HTTPS_PORT) -> bool | None:
    """Whether a browser would be sent round in a circle; None if the service has not answered."""
    path = route.path or "/"
    with suppress(aiohttp.ClientError, OSError, ValueError):
        # The proxy neither delays nor counts an OPTIONS without a User-Agent.
        async with (
            asyncio.timeout(_TIMEOUT_S),
            aiohttp.ClientSession(skip_auto_headers=["User-Agent"]) as session,
            session.options(
                f"https://127.0.0.1:{port}{path}",
                headers={"Host": route.name},
                server_hostname=route.name,
                ssl=False,  # the request has no data, and stays within the cluster
                allow_redirects=False,
            ) as response,
        ):
            if response.status in _UNSERVED:
                return None
            location = response.headers.get("Location", "").replace(":443/", "/", 1)
            is_redirect = HTTPStatus(response.status).is_redirection
            # With its new cookie, the next request may get another response.
            is_final = is_redirect and "Set-Cookie" not in response.headers
            return is_final and location == f"https://{route.name}{path}"
    return None


def _sites(state: ClusterState) -> list[Service]:
    """Return the services that can be asked; without the proxy, another program has its port."""
    if not running_replicas(state) or lacking_ports(state):
        return []
    services = (service for service in state.services if not service.spec.is_stopped)
    return [service for service in services if any(map(_can_ask, routes_of(service.spec.labels)))]


def _can_ask(route: HttpRoute) -> bool:
    return bool(route.port) and not route.name.startswith(WILDCARD)


def _write(service_id: ServiceId, loops: RedirectLoops | None, tx: Transaction) -> None:
    service = tx.state.service(service_id)
    if service is not None and service.redirect_loops != loops:
        tx.update(replace(service, redirect_loops=loops))
