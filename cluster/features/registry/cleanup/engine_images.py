"""Notes the images that the cluster pulls or builds on this node, and removes unneeded ones."""

import contextlib
from collections.abc import AsyncIterator, Iterable, Mapping

from cluster.engine.engine import Engine
from cluster.errors import ClusterError
from cluster.executor.images.image_cleanup import is_of_ended_task, remove_with_containers
from cluster.features.registry.cleanup.node import Ask
from cluster.features.registry.cleanup.records import BroughtRecords
from cluster.features.registry.cleanup.rules import Pressure, expendable_images
from cluster.model.ids import ClusterId
from cluster.model.images.image_origin import tagged_name
from cluster.model.images.local_image import LocalImage, local_image
from cluster.model.images.pull_registry import HOST, PORT
from cluster.model.messages.node_images import BroughtImage, CleanupQuestion, NodeBuild
from cluster.model.units import Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.log import log


class EngineImages:
    """The images that the cluster has brought to this node's engine."""

    def __init__(
        self, engine: Engine, records: BroughtRecords, ask: Ask, cluster_id: ClusterId, clock: Clock
    ) -> None:
        self._engine = engine
        self._records = records
        self._ask = ask
        self._cluster_id = cluster_id
        self._clock = clock

    @contextlib.asynccontextmanager
    async def noting_pull(self, name: str) -> AsyncIterator[None]:
        """Record what the pull inside the context adds; a tag that a user pulled stays theirs."""
        before = await self._engine.image_origin(name)
        tag = tagged_name(name)
        earlier = self._records.images.get(before.image_id) if before else None
        is_own_tag = before is None or (earlier is not None and tag in earlier.tags)
        yield
        with contextlib.suppress(ClusterError):  # the pull has succeeded in any case
            after = await self._engine.image_origin(name)
            if after is None or (before and not earlier and before.image_id == after.image_id):
                return
            tags = (tag,) if is_own_tag and "@" not in name else ()
            self._records.add_image(after.image_id, BroughtImage(at=self._clock.now(), tags=tags))
            await self._records.save()

    async def note_build(self, build: NodeBuild) -> None:
        """Record a build, unless it was another engine's on a machine of the same name."""
        if (await self._engine.info()).get("ID") != build.engine_id:
            return
        now = self._clock.now()
        self._records.add_build(build.period)
        for name in build.images:
            if origin := await self._engine.image_origin(name):
                tags = (tagged_name(name),) if build.is_pushed else ()
                record = BroughtImage(at=now, tags=tags, is_built=True)
                self._records.add_image(origin.image_id, record)
        await self._records.save()

    async def clean(self, pressure: Pressure) -> None:
        """Remove the images that neither the leader nor a container needs."""
        known = dict(self._records.images)
        images = [local_image(listed) for listed in await self._engine.list_images()]
        gone = known.keys() - {image.id for image in images}
        self._records.forget_images(one for one in gone if self._is_unchanged(one, known))
        records = {**_pulled_from_managers(images), **known}
        expendable = expendable_images(images, records, pressure, self._clock.now())
        if expendable:
            await self._remove_unneeded(expendable, known, pressure)
        await self._records.save()

    async def _remove_unneeded(
        self, images: list[LocalImage], known: Mapping[str, BroughtImage], pressure: Pressure
    ) -> None:
        keys = frozenset(key for image in images for key in image.keys)
        answer = await self._ask(CleanupQuestion(images=keys))
        if answer.is_off:
            return
        needed = answer.needed - answer.pullable if pressure == "full" else answer.needed
        containers = await self._engine.list_containers({})
        for image in images:
            own = [one for one in containers if one.get("ImageID") == image.id]
            has_users = not all(is_of_ended_task(one, self._cluster_id) for one in own)
            if has_users or image.keys & needed or not self._is_unchanged(image.id, known):
                continue
            name = image.names[0]
            with log.warning_on(ClusterError, event="cannot remove an image", image=name):
                if await remove_with_containers(self._engine, image, own):
                    log.info("unneeded image removed", image=name)

    def _is_unchanged(self, image_id: str, known: Mapping[str, BroughtImage]) -> bool:
        """Whether an image was not brought again since the records were as in `known`."""
        return self._records.images.get(image_id) == known.get(image_id)


def _pulled_from_managers(images: Iterable[LocalImage]) -> dict[str, BroughtImage]:
    """Return records for what came through this node's registry, which no user can pull from.

    The stored records lack what releases up to 0.5.0 have pulled.
    """
    prefix = f"{HOST}:{PORT}/"
    pulled = (one for one in images if all(name.startswith(prefix) for name in one.names))
    return {image.id: BroughtImage(at=Timestamp(0)) for image in pulled}
