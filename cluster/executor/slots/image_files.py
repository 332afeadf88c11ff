"""Gets the files that an image has at some paths, as the engine copies them into new volumes.

The engine does that when it creates a container, which here is never started. So owners, modes and
user namespaces are as in any anonymous volume. `slot_volumes` takes the files from there.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Container, Iterable
from pathlib import Path
from typing import Final

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.spec_struct import Json

_GIVER: Final = "stackyard-image-files"  # one name, so that crashes leave one container at most


class ImageFiles:
    """Copies files out of the images of one engine."""

    def __init__(self, engine: Engine, cluster_id: str) -> None:
        """Use `engine`, which the caller opens."""
        self._engine = engine
        self._labels = {CLUSTER_LABEL: cluster_id}
        self._copying = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def copied(
        self, container: Json, targets: Iterable[str], uncopied: Container[str]
    ) -> AsyncIterator[dict[str, Path]]:
        """Yield, by target, a directory with the files that the container's image has there.

        The directories of targets in `uncopied` are empty. All are removed when the context ends.
        """
        mounts = [
            {"Type": "volume", "Target": one, "VolumeOptions": {"NoCopy": one in uncopied}}
            for one in targets
        ]
        userns_mode = container["HostConfig"].get("UsernsMode") or ""
        payload = {
            "Image": container["Image"],
            "Entrypoint": ["none"],
            "Labels": self._labels,
            "HostConfig": {"Mounts": mounts, "NetworkMode": "none", "UsernsMode": userns_mode},
        }
        async with self._copying:
            try:
                made = await self._create(payload)
                yield {one["Destination"]: Path(one["Source"]) for one in made["Mounts"]}
            finally:
                with contextlib.suppress(ClusterError):
                    await self._engine.remove(_GIVER)

    async def _create(self, payload: Json) -> Json:
        try:
            with contextlib.suppress(NotFound):
                await self._engine.remove(_GIVER)
            await self._engine.create(_GIVER, payload, (await self._engine.running()).newest)
        except FailedPrecondition as error:  # the engine is still at work for a cancelled task
            raise Unavailable(str(error)) from error
        return await self._engine.inspect(_GIVER)
