"""Asks registries whether a deploy token may pull images that other stacks use as private ones.

`cluster.commands.private_images` decides within a transaction, which cannot wait for a registry.
So `guarded_store` lets the transaction fail, calls `confirm`, and repeats it.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from cluster.commands.private_images import ImageUse, check_images, refusal
from cluster.engine.client import EngineClient
from cluster.errors import ClusterError
from cluster.model.image_origin import IMAGE
from cluster.model.pushed_image import PushedImage
from cluster.model.token import DeployToken
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from cluster.task_group import TaskGroup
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
        self._confirmed: set[ImageUse] = set()

    def check(self, tx: Transaction, before: ClusterState, token: DeployToken) -> None:
        """Check the images of a transaction; raises as `check_images` does."""
        check_images(tx, before, token, self._records(), self._confirmed)

    async def confirm(self, token: DeployToken, uses: Sequence[ImageUse]) -> None:
        """Ask for each image with the login of its service, so that `check` accepts it.

        Raises:
            PermissionDenied: a registry refuses an image, or does not respond in time.
        """
        waiting = iter(uses)

        async def ask() -> None:
            for use in waiting:
                if not await self._can_pull(use):
                    return
                self._confirmed.add(use)

        with suppress(TimeoutError):
            async with asyncio.timeout(_REGISTRIES_TIMEOUT_S), TaskGroup() as group:
                for _ in range(_PARALLEL_LOOKUPS):
                    group.create_task(ask())
        for use in uses:
            if use not in self._confirmed:
                raise refusal(token, use)

    async def _can_pull(self, use: ImageUse) -> bool:
        if not IMAGE.fullmatch(use.image):  # it becomes a part of a path
            return False
        headers = {REGISTRY_AUTH_HEADER: use.login.encoded} if use.login else {}
        try:
            path = await self._engine.path_for(f"/distribution/{use.image}/json")
            async with self._engine.stream("GET", path, headers=headers) as answer:
                return answer.status == HTTPStatus.OK
        except ClusterError:
            return False
