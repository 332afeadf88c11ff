"""Serves pushed images to the engine from a directory, where no manager runs."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from cluster.executor.node_parts import NodeParts
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.node import PullRegistry
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.registry.storage.replication import CHUNK_BYTES
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import BlobChunk
from cluster.runtime.clock import Clock


@asynccontextmanager
async def serving_directory(node: NodeParts, directory: Path, clock: Clock) -> AsyncIterator[None]:
    """Let a node's containers have the images and project files in a manager's `directory`."""
    blobs = _LocalBlobs(
        managers=lambda: [""], connect=_no_manager, files=ImageStore(directory, clock)
    )
    registry = PullRegistry(blobs)
    node.images.pushed.provide(registry)
    node.fills.blobs.provide(blobs)
    async with registry.serving():
        yield


class _LocalBlobs(BlobSource, frozen=True, kw_only=True):
    files: ImageStore

    async def chunks(self, digest: str, offset: int = 0) -> AsyncGenerator[BlobChunk]:
        while True:
            data, size = await self.files.read(digest, offset, CHUNK_BYTES)
            yield BlobChunk(size=size, data=data)
            offset += len(data)
            if offset >= size or not data:
                return


def _no_manager(_addr: str) -> NodeChannel:
    raise AssertionError("local blobs are read from their files")
