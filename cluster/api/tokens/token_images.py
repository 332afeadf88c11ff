"""Asks registries whether a deploy token may pull images that other stacks use as private ones.

`cluster.commands.images.private_images` decides within a transaction, which cannot wait for a
registry. So `guarded_store` lets the transaction fail, calls `confirm`, and repeats it.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from cluster.commands.images.private_images import Doubt, Pull, check_images
from cluster.engine.client import EngineClient
from cluster.errors import ClusterError
from cluster.model.images.image_origin import IMAGE
from cluster.model.images.pushed_image import PushedImage
from cluster.model.token import DeployToken
from cluster.runtime.task_group import TaskGroup
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import REGISTRY_AUTH_HEADER

_PARALLEL_LOOKUPS: Final = 8
_REGISTRIES_TIMEOUT_S: Final = 20.0
"""A registry takes about a second for an image, so this is enough for a large stack."""


class TokenImages:
    """The check of images for one request with a token."""

    def __init__(self, engine: EngineClient, records: Callable[[], Iterable[PushedImage]]) -> None:
        """Ask registries through `engine`; `records` returns those of all pushed images."""
        self._engine = engine
        self._records = records
        self._confirmed: set[Pull] = set()

    def check(self, tx: Transaction, before: ClusterState, token: DeployToken) -> None:
        """Check the images of a transaction; raises as `check_images` does."""
        check_images(tx, before, token, self._records(), self._confirmed)

    async def confirm(self, doubts: Sequence[Doubt]) -> None:
        """Ask the registries about each doubt, so that `check` accepts its image.

        Raises:
            PermissionDenied: a registry refuses an image, or does not respond in time.
        """
        waiting = iter(doubts)

        async def ask() -> None:
            for doubt in waiting:
                if not await self._settle(doubt):
                    return

        with suppress(TimeoutError):
            async with asyncio.timeout(_REGISTRIES_TIMEOUT_S), TaskGroup() as group:
                for _ in range(_PARALLEL_LOOKUPS):
                    group.create_task(ask())
        for doubt in doubts:
            if not doubt.is_settled(self._confirmed):
                raise doubt.refusal

    async def _settle(self, doubt: Doubt) -> bool:
        """Record the first pull that a registry confirms; return whether there is one."""
        for pull in doubt.pulls:
            if await self._can_pull(pull):
                self._confirmed.add(pull)
                return True
        return False

    async def _can_pull(self, pull: Pull) -> bool:
        if not IMAGE.fullmatch(pull.image):  # it becomes a part of a path
            return False
        headers = {REGISTRY_AUTH_HEADER: pull.login.encoded} if pull.login else {}
        try:
            path = await self._engine.path_for(f"/distribution/{pull.image}/json")
            async with self._engine.stream("GET", path, headers=headers) as answer:
                return answer.status == HTTPStatus.OK
        except ClusterError:
            return False
