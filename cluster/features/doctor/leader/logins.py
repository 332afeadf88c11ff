"""Tries the stored registry logins, so that an expired one is found before a task has to move.

The leader's engine does what ``docker login`` does, which does not count against limits on pulls.

This module matches text of registries.
"""

import asyncio
import re
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from typing import Final, NamedTuple

from cluster.engine.client import EngineClient
from cluster.errors import ClusterError
from cluster.features.interface import ManagerContext
from cluster.model.images.image_origin import registry_host
from cluster.model.images.registry_login import decode_registry_auth
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.tasks.hooks import images_of
from cluster.model.units import Timestamp
from cluster.runtime.task_group import TaskGroup
from cluster.store.state import ClusterState

TIMEOUT_S: Final = 10.0
_MOST_AT_ONCE: Final = 16  # logins, so that a large cluster does not flood the engine
_REFUSAL: Final = re.compile(rb"unauthorized|denied:|status: 40[013]", re.IGNORECASE)
_REMEDY: Final = "'docker login' again, and deploy with --store-images or --with-registry-auth"


class _Login(NamedTuple):
    """A registry, and the credentials for it as the Engine API encodes them."""

    host: str
    encoded: str


class LoginChecks:
    """Remembers refused logins; if a registry does not respond, the last result stays."""

    def __init__(self, manager: ManagerContext) -> None:
        self._manager = manager
        self._refused: set[_Login] = set()
        self._slots = asyncio.Semaphore(_MOST_AT_ONCE)

    async def run(self) -> None:
        """Try each login once, however many services have it."""
        logins = {login for _, login in self._logins(self._manager.store.view())}
        self._refused &= logins
        async with EngineClient(self._manager.engine_socket) as engine, TaskGroup() as group:
            for login in logins:
                group.create_task(self._try_login(engine, login))

    def findings(self, state: ClusterState, _: Timestamp) -> Iterator[Finding]:
        """Yield the services that still have a refused login."""
        if not self._refused:
            return
        for name, login in self._logins(state):
            if login in self._refused:
                text = f"service {name}: {login.host} refuses the login for its image"
                found = finding("warning", "logins.refused", None, text, _REMEDY)
                yield found.about(services=[name])

    def _logins(self, state: ClusterState) -> Iterator[tuple[str, _Login]]:
        """Yield each service's name and login, unless the managers serve its images themselves."""
        served = self._manager.served_digests.value()
        for service in state.services:
            auth = service.registry_auth
            container = service.spec.task_template.container_spec
            if auth and container:
                images = filter(None, images_of(service.spec.task_template))
                needed = {
                    registry_host(image)
                    for image in images
                    if image.partition("@")[2] not in served
                }
                if (host := registry_host(container.image)) in needed:
                    yield service.spec.name, _Login(host, auth.encoded)

    async def _try_login(self, engine: EngineClient, login: _Login) -> None:
        with suppress(ClusterError, TimeoutError):
            auth = {
                key.lower(): value for key, value in decode_registry_auth(login.encoded).items()
            }
            auth["serveraddress"] = login.host
            async with asyncio.timeout(TIMEOUT_S), self._slots:
                response = await engine.request("POST", "/auth", content=auth)
            # A registry token is used only for pulls, so a failed login says nothing about it.
            if response.status == HTTPStatus.OK or auth.get("registrytoken"):
                self._refused.discard(login)
            elif _REFUSAL.search(response.body):
                self._refused.add(login)
