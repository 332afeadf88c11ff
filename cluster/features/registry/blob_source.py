"""Fetches blobs of images from managers, for the node's engine and for another manager.

A manager that fails is replaced by the next one in the middle of a blob.
"""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing

import msgspec

from cluster.errors import ClusterError, NotFound, Unavailable
from cluster.features.registry.manifest import MAX_MANIFEST_BYTES
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import BlobChunk, BlobRequest


class BlobSource(msgspec.Struct, frozen=True):
    """The blobs that some `managers` (host:port) have; they are asked in their order.

    With `asks_all` a blob is found even if only one manager has it, as during a push. With
    `only_images` it is found only if it is the manifest that a push has named.
    """

    managers: Callable[[], Sequence[str]]
    connect: Callable[[str], NodeChannel]
    asks_all: bool = False
    only_images: bool = False

    async def chunks(self, digest: str, offset: int = 0) -> AsyncGenerator[BlobChunk]:
        """Iterate over a blob from `offset`; the first chunk may be empty, and has the full size.

        A push ends when a majority of the managers has the image. So if a majority lacks the blob,
        no finished push has it, and the other managers need not be asked.

        Raises:
            NotFound: no manager has it.
            Unavailable: a manager that might have it does not respond.
        """
        managers = self.managers()
        lacking = 0  # managers that have answered that they do not have the blob
        unavailable = None
        for addr in managers:
            request = BlobRequest(digest=digest, offset=offset, is_image=self.only_images)
            try:
                async with (
                    self.connect(addr) as channel,
                    aclosing(channel.stream(methods.IMAGES_BLOB, request)) as chunks,
                ):
                    async for chunk in chunks:
                        offset += len(chunk.data)
                        yield chunk
                return
            except Unavailable as error:
                unavailable = error
            except ClusterError:
                lacking += 1
                if not self.asks_all and lacking * 2 > len(managers):
                    break
        if unavailable is not None and lacking * 2 <= len(managers):
            raise unavailable
        raise NotFound(f"no manager has the blob {digest}")

    async def manifest(self, digest: str) -> bytes:
        """Return a manifest; errors as for `blob`."""
        return await self.blob(digest, MAX_MANIFEST_BYTES)

    async def blob(self, digest: str, most_bytes: int) -> bytes:
        """Return a whole blob. If it arrives damaged, the next manager is asked first.

        Raises:
            NotFound: no manager has it, or it is larger than `most_bytes`.
            Unavailable: a manager that might have it does not respond, or all copies are damaged.
        """
        managers = list(self.managers())
        for _ in range(len(managers) or 1):
            source = msgspec.structs.replace(self, managers=managers.copy)
            content = await _joined(source, digest, most_bytes)
            found = await asyncio.to_thread(hashlib.sha256, content)
            if f"sha256:{found.hexdigest()}" == digest:
                return content
            managers.append(managers.pop(0))
        raise Unavailable(f"a manager sent corrupt data for {digest}")


async def _joined(source: BlobSource, digest: str, most_bytes: int) -> bytes:
    content = bytearray()
    async with aclosing(source.chunks(digest)) as chunks:
        async for chunk in chunks:
            content += chunk.data
            if len(content) > most_bytes:
                raise NotFound(f"blob {digest} has more than the expected {most_bytes} bytes")
    return bytes(content)
