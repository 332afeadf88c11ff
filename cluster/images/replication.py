"""Copies pushed images to all managers, and removes those that no service uses any more.

So an image survives what the cluster's state survives: the loss of any minority of the managers.
Managers exchange their records, and each fetches the blobs that it lacks. Managers of release 0.1.0
do not know these methods, and are passed over.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import aclosing
from typing import Final

from msgspec.structs import replace

from cluster.ca.identity import NodeIdentity
from cluster.errors import ClusterError
from cluster.images.blob_source import BlobSource
from cluster.images.image_store import UNUSED_FOR_NS, ImageStore
from cluster.log import log
from cluster.model.hooks import images_of
from cluster.model.pushed_image import BlobState, ImageCopies, PushedImage
from cluster.model.service import ServiceSpec
from cluster.model.token import DeployToken
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import BlobChunk, BlobRequest, ImagesRequest, ImagesResponse
from cluster.rpc.server import RpcServer
from cluster.store.state import ClusterState
from cluster.store.table import Table
from cluster.store.transaction import ClusterStore
from cluster.task_group import TaskGroup

CHUNK_BYTES: Final = 1024 * 1024
STREAMS: Final = 16
"""Blobs that a manager sends at a time; others wait, as it also has to send heartbeats."""

EXCHANGE_INTERVAL_S: Final = 60.0
CALL_TIMEOUT_S: Final = 25.0
FETCH_WAIT_S: Final = 20.0
"""How long another manager fetches what it lacks before it responds; then it is asked again."""


class ImageReplication:
    """The images of one manager, and its part in spreading them.

    Methods without a docstring are described in the API's port `PushedImages`.
    """

    def __init__(
        self,
        images: ImageStore,
        store: ClusterStore,
        others: Callable[[], Sequence[str]],
        connect: Callable[[str], NodeChannel],
    ) -> None:
        """Replicate `images`; the state in `store` says which are used.

        `others` returns the addresses (host:port) of the other managers.
        """
        self._images = images
        self._store = store
        self._others = others
        self._connect = connect
        self._source = BlobSource(others, connect, asks_all=True)
        self._fetching = asyncio.Lock()
        self._streams = asyncio.Semaphore(STREAMS)

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not started yet."""
        server.handle_stream(methods.IMAGES_BLOB, self.blob)
        server.handle(methods.IMAGES_EXCHANGE, self.exchange)

    async def run(self) -> None:
        """Exchange images with the other managers, and remove unused ones, until cancelled."""
        while True:
            for work in (self._spread, self._clean_up):
                try:
                    await work()
                except (ClusterError, OSError) as error:
                    log.warning("cannot replicate images, retrying", error=str(error))
            await asyncio.sleep(EXCHANGE_INTERVAL_S)

    async def _spread(self) -> None:
        await self._exchange_with_all()
        await self._images.merge(self.images)  # with the stacks of tokens that exist now
        await self._fetch_missing()

    async def _clean_up(self) -> None:
        if self._images.images:
            try:
                await self.remove_unused(UNUSED_FOR_NS)
            except ClusterError:  # another manager leads, or the disk is full
                await self._images.sweep()

    # -- for the API -------------------------------------------------------------------------

    @property
    def images(self) -> tuple[PushedImage, ...]:
        tokens = self._store.view().tokens
        return tuple(_with_stacks(one, tokens) for one in self._images.images if one.is_kept)

    def named(self, image: str) -> tuple[PushedImage, ...]:
        tokens = self._store.view().tokens
        return tuple(_with_stacks(one, tokens) for one in self._images.named(image))

    async def blob_state(self, digest: str, token: str = "") -> BlobState:
        return await self._images.blob(digest, token)

    async def write_blob(
        self, digest: str, offset: int, size: int, data: bytes, token: str = ""
    ) -> BlobState:
        return await self._images.write(digest, offset, size, data, token)

    async def check_room(self, token: str) -> None:
        await self._images.check_room(token)

    async def push(
        self, image: str, digest: str, author: str, stacks: tuple[str, ...] = ()
    ) -> ImageCopies:
        pushed = await self._images.add(image, digest, author, stacks)
        others = self._others()
        responses = await self._exchange_with_all()
        complete = sum(digest not in one.incomplete for one in responses)
        return ImageCopies(
            image=pushed,
            managers=1 + len(others),
            copies=1 + complete,
            pending=len(responses) - complete,
        )

    def used(self) -> frozenset[str]:
        return used_images(self._store.view())

    async def remove_unused(self, unused_for_ns: int) -> tuple[tuple[PushedImage, ...], int]:
        used = await self._store.update(lambda tx: used_digests(tx.state))
        removed = await self._images.remove_unused(used, unused_for_ns=unused_for_ns)
        if removed:
            await self._exchange_with_all()
        return tuple(removed), await self._images.sweep()

    # -- between managers --------------------------------------------------------------------

    async def blob(
        self, caller: NodeIdentity, request: BlobRequest
    ) -> AsyncGenerator[BlobChunk, None]:
        """Stream a blob to a node, which must know its digest.

        Raises:
            NotFound: this manager does not have it.
        """
        del caller
        offset = request.offset
        async with self._streams:
            while True:
                data, size = await self._images.read(request.digest, offset, CHUNK_BYTES)
                yield BlobChunk(size=size, data=data)
                offset += len(data)
                if offset >= size or not data:
                    return

    async def exchange(self, caller: NodeIdentity, request: ImagesRequest) -> ImagesResponse:
        """Merge the records of another manager, and fetch what that one has more."""
        del caller
        await self._images.merge(request.images)
        try:
            async with asyncio.timeout(FETCH_WAIT_S):
                await self._fetch_missing()
        except TimeoutError:
            pass
        return ImagesResponse(
            images=self._images.images, incomplete=await self._images.incomplete()
        )

    async def _exchange_with_all(self) -> list[ImagesResponse]:
        async with TaskGroup() as group:
            calls = [group.create_task(self._exchange_with(addr)) for addr in self._others()]
        responses = [found for call in calls if (found := call.result()) is not None]
        await self._images.merge(image for one in responses for image in one.images)
        return responses

    async def _exchange_with(self, addr: str) -> ImagesResponse | None:
        request = ImagesRequest(images=self._images.images)
        try:
            async with self._connect(addr) as channel:
                return await channel.call(
                    methods.IMAGES_EXCHANGE, request, timeout_s=CALL_TIMEOUT_S
                )
        except ClusterError as error:
            log.debug("cannot exchange images", manager=addr, error=str(error))
            return None

    async def _fetch_missing(self) -> None:
        """Fetch the blobs that this manager lacks, as far as others have them."""
        async with self._fetching:
            for digest in await self._images.incomplete():
                try:
                    await self._fetch_image(digest)
                except ClusterError as error:
                    log.info("cannot fetch an image, retrying", image=digest, error=str(error))

    async def _fetch_image(self, digest: str) -> None:
        while missing := (await self._images.blobs_of(digest))[1]:  # a manifest names further ones
            for blob in missing:
                await self._fetch_blob(blob)

    async def _fetch_blob(self, digest: str) -> None:
        offset = (await self._images.blob(digest)).received_bytes
        async with aclosing(self._source.chunks(digest, offset)) as chunks:
            async for chunk in chunks:
                state = await self._images.write(digest, offset, chunk.size, chunk.data)
                offset += len(chunk.data)
                if state.received_bytes != offset:
                    return  # a client sends the same blob; the caller continues from there


def _with_stacks(image: PushedImage, tokens: Table[DeployToken]) -> PushedImage:
    """Add the stacks of a token's push that a manager of an older release has recorded."""
    if image.stacks or not image.token:
        return image
    stacks = {stack for token in tokens.find("name", image.token) for stack in token.stacks}
    return replace(image, stacks=tuple(sorted(stacks)))


def used_digests(state: ClusterState) -> frozenset[str]:
    """Return the digests of images that must stay."""
    return frozenset(image.partition("@")[2] for image in used_images(state) if "@" in image)


def used_images(state: ClusterState) -> frozenset[str]:
    """Return the images of services, of their tasks, and of revisions to which one can return."""
    templates = (
        *(spec.task_template for spec in _specs(state)),
        *(task.spec for task in state.tasks),
    )
    return frozenset(image for template in templates for image in images_of(template) if image)


def _specs(state: ClusterState) -> Iterator[ServiceSpec]:
    for service in state.services:
        yield service.spec
        if service.previous_spec is not None:
            yield service.previous_spec
    for revision in state.revisions:
        yield from revision.services
