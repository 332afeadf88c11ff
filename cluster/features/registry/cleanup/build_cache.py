"""Removes the cache that the cluster's builds have left on this node.

An engine does not say who has started a build. So the cluster's part of the cache is what the
engine created while ``stack`` was building, and `records` has these periods.
"""

import asyncio
import contextlib
from datetime import datetime

from cluster.engine.engine import Engine
from cluster.errors import FailedPrecondition, NotFound
from cluster.executor.images.spare_room import use_spare_if_full
from cluster.features.registry.cleanup.node import Ask
from cluster.features.registry.cleanup.records import BroughtRecords
from cluster.features.registry.cleanup.rules import (
    CACHE_SPARED_NS,
    CacheEntry,
    Pressure,
    expendable_cache,
)
from cluster.model.images.local_image import local_image
from cluster.model.messages.node_images import CleanupQuestion
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.log import log


class BuildCache:
    """The cluster's part of the build cache of this node's engine."""

    def __init__(self, engine: Engine, records: BroughtRecords, ask: Ask, clock: Clock) -> None:
        self._engine = engine
        self._records = records
        self._ask = ask
        self._clock = clock

    async def clean(self, pressure: Pressure) -> None:
        """Remove what no build has used lately; the engine keeps what a build is using now."""
        now = self._clock.now()
        spared_ns = CACHE_SPARED_NS[pressure]
        builds = [one for one in self._records.builds if abs(now - one.began_at) >= spared_ns]
        if not builds:
            return
        stages = await self._unnamed_images()
        answer = await self._ask(CleanupQuestion(images=frozenset(one.id for one in stages)))
        if answer.is_off:
            return
        await asyncio.to_thread(use_spare_if_full, await self._engine.root_directory())
        for stage in expendable_cache(stages, builds, pressure, now):
            if stage.id not in answer.needed:
                with contextlib.suppress(FailedPrecondition, NotFound):  # a container has it
                    await self._engine.remove_image(stage.id)
        entries = await self._entries()
        expendable = [entry.id for entry in expendable_cache(entries, builds, pressure, now)]
        removed = await self._engine.remove_build_cache(expendable)
        if removed:
            log.info("build cache removed", entries=len(removed))
        left = [one.created_at for one in (*stages, *entries) if one.id not in removed]
        self._records.forget_builds({one for one in builds if not any(map(one.covers, left))})
        await self._records.save()

    async def _unnamed_images(self) -> list[CacheEntry]:
        """Return the images without a name, as the classic builder leaves one for each stage."""
        found = []
        for listed in await self._engine.list_images():
            image = local_image(listed)
            if image.tags or image.digests:
                continue
            if created := await self._engine.image_creation(image.id):  # the list has only seconds
                created_at = _timestamp(created)
                found.append(CacheEntry(image.id, created_at, used_at=created_at))
        return found

    async def _entries(self) -> list[CacheEntry]:
        return [
            CacheEntry(
                listed["ID"],
                created_at=_timestamp(listed["CreatedAt"]),
                used_at=_timestamp(listed.get("LastUsedAt") or listed["CreatedAt"]),
            )
            for listed in await self._engine.list_build_cache()
        ]


def _timestamp(text: str) -> Timestamp:
    return Timestamp(int(datetime.fromisoformat(text).timestamp() * SECOND_NS))
