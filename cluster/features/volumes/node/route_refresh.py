"""Makes Traefik find the routes of containers again after their pause.

Traefik reads the engine's containers whenever one starts, ends or changes its health, and drops the
routes of those that are paused. It ignores the end of a pause, so such a site would answer with 404
until the next of these events. This module causes one. It starts a container that has no network
and only runs the engine's own init program, which prints its version.

That is done only if Traefik may have looked during the pause, as the event could in turn fall into
the pause of another site. A container with a health check needs no help, because the engine reports
it as healthy again.
"""

import asyncio
import contextlib
from collections.abc import Iterable
from typing import Final

from cluster.engine.engine import KEPT_EVENTS, Engine
from cluster.errors import ClusterError, NotFound
from cluster.runtime.log import log
from stack.engine_api.front_proxies import has_routes

REACTION_S: Final = 30.0
"""Traefik may read the containers this long after an event, above all after its own start."""

_ACTIONS: Final = ("start", "die", "health_status")
_NAME: Final = "stackyard-route-refresh"  # one name, so that crashes leave one container at most


class RouteRefresh:
    """Refreshes the routes to the containers of one engine."""

    def __init__(self, engine: Engine) -> None:
        """Use `engine`, which the caller opens."""
        self._engine = engine
        self._refreshing = asyncio.Lock()

    async def after_pause(self, ids: Iterable[str], began_at_s: float) -> None:
        """Bring back the routes of containers whose pause began at a Unix time, and has ended.

        A failure is only logged, as the snapshot that was taken in the pause is good.
        """
        with log.warning_on(ClusterError, event="cannot make Traefik refresh its routes"):
            image = await self._image_of_routed(ids)
            if image and await self._may_have_looked(began_at_s - REACTION_S):
                async with self._refreshing:
                    await self._start_container(image)

    async def _image_of_routed(self, ids: Iterable[str]) -> str:
        """Return the image of a container with routes and no health check; "" if there is none."""
        for container_id in ids:
            with contextlib.suppress(NotFound):
                found = await self._engine.inspect(container_id)
                labels = found.get("Config", {}).get("Labels") or {}
                if has_routes("Traefik", labels, ()) and not found["State"].get("Health"):
                    return str(found["Image"])
        return ""

    async def _may_have_looked(self, since_s: float) -> bool:
        events = await self._engine.past_events(since_s)
        may_be_incomplete = len(events) >= KEPT_EVENTS
        return may_be_incomplete or any(one["Action"].startswith(_ACTIONS) for one in events)

    async def _start_container(self, image: str) -> None:
        payload = {
            "Image": image,
            "Entrypoint": ["/sbin/docker-init", "--version"],
            "User": "65534:65534",
            "WorkingDir": "/",
            "Healthcheck": {"Test": ["NONE"]},
            "Labels": {"traefik.enable": "false"},
            "HostConfig": {
                "Init": True,
                "NetworkMode": "none",
                "CapDrop": ["ALL"],
                "LogConfig": {"Type": "none"},
            },
        }
        try:
            with contextlib.suppress(NotFound):
                await self._engine.remove(_NAME)
            await self._engine.create(_NAME, payload, (await self._engine.running()).newest)
            await self._engine.start(_NAME)
        finally:
            with contextlib.suppress(ClusterError):
                await self._engine.remove(_NAME)
