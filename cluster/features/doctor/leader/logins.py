"""Tries the stored registry logins, so that an expired one shows before a task has to move.

The leader's engine does what ``docker login`` does, which counts against no limit of pulls.

This module matches text of registries.
"""

import asyncio
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from cluster.engine.client import EngineClient
from cluster.errors import ClusterError
from cluster.features.interface import ManagerContext
from cluster.model.diagnosis import Finding, finding
from cluster.model.hooks import images_of
from cluster.model.image_origin import registry_host
from cluster.model.registry_login import decode_registry_auth
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from cluster.task_group import TaskGroup

TIMEOUT_S: Final = 10.0
_REFUSAL: Final = re.compile(rb"unauthorized|denied:|status: 40[013]", re.IGNORECASE)
_REMEDY: Final = "'docker login' again, and deploy with --store-images or --with-registry-auth"


class LoginChecks:
    """Knows which logins were refused; a registry that does not respond changes nothing."""

    def __init__(self, manager: ManagerContext) -> None:
        self._manager = manager
        self._refused: set[tuple[str, str]] = set()
        self._slots = asyncio.Semaphore(16)

    async def run(self) -> None:
        """Try each login once, however many services have it."""
        logins = {login for _, login in self._logins(self._manager.store.view())}
        self._refused &= logins
        async with EngineClient(self._manager.engine_socket) as engine, TaskGroup() as group:
            for login in logins:
                group.create_task(self._try(engine, login))

    def findings(self, state: ClusterState, _: Timestamp) -> Iterator[Finding]:
        """Yield the services that still have a refused login."""
        for name, login in self._logins(state) if self._refused else ():
            if login in self._refused:
                text = f"service {name}: {login[0]} refuses the login for its image"
                yield finding("warning", "logins", None, text, _REMEDY)

    def _logins(self, state: ClusterState) -> Iterator[tuple[str, tuple[str, str]]]:
        served = self._manager.served_digests.value()
        for service in state.services:
            auth = service.registry_auth
            container = service.spec.task_template.container_spec
            if auth and container:
                images = filter(None, images_of(service.spec.task_template))
                needed = {registry_host(i) for i in images if i.partition("@")[2] not in served}
                if (host := registry_host(container.image)) in needed:
                    yield service.spec.name, (host, auth.encoded)

    async def _try(self, engine: EngineClient, login: tuple[str, str]) -> None:
        with suppress(ClusterError, TimeoutError):
            auth = {key.lower(): value for key, value in decode_registry_auth(login[1]).items()}
            auth["serveraddress"] = login[0]
            async with asyncio.timeout(TIMEOUT_S), self._slots:
                response = await engine.request("POST", "/auth", content=auth)
            if response.status == 200 or auth.get("registrytoken"):  # which only pulls use
                self._refused.discard(login)
            elif _REFUSAL.search(response.body):
                self._refused.add(login)
