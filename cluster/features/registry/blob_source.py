"""Fetches blobs of images from managers, for the node's engine and for another manager.

A manager that fails is replaced by the next one in the middle of a blob.
"""

import hashlib
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing

import msgspec

from cluster.errors import ClusterError, NotFound, Unavailable, Unimplemented
from cluster.features.registry.manifest import MAX_MANIFEST_BYTES
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import BlobChunk, BlobRequest


class BlobSource(msgspec.Struct, frozen=True):
    """The blobs that some `managers` (host:port) have; they are asked in their order.

    With `asks_all` a blob is found even if only one has it, as during a push.
    """

    managers: Callable[[], Sequence[str]]
    connect: Callable[[str], NodeChannel]
    asks_all: bool = False

    async def chunks(self, digest: str, offset: int = 0) -> AsyncGenerator[BlobChunk, None]:
        """Iterate over a blob from `offset`; the first chunk may be empty, and has the full size.

        A push ends when a majority of the managers has the image. So if a majority has not, it is
        not there, and the others need not be asked.

        Raises:
            NotFound: no manager has it.
            Unavailable: a manager that might have it does not respond.
        """
        managers, without, unavailable = self.managers(), 0, None
        for addr in managers:
            request = BlobRequest(digest=digest, offset=offset)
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
            except Unimplemented:  # a manager of release 0.1.0
                continue
            except ClusterError:
                without += 1
                if not self.asks_all and without * 2 > len(managers):
                    break
        if unavailable is not None and without * 2 <= len(managers):
            raise unavailable
        raise NotFound(f"no manager has the blob {digest}")

    async def manifest(self, digest: str) -> bytes:
        """Return a manifest; errors as for `chunks`, and `Unavailable` if it arrives damaged."""
        content = b""
        async with aclosing(self.chunks(digest)) as chunks:
            async for chunk in chunks:
                content += chunk.data
                if len(content) > MAX_MANIFEST_BYTES:
                    raise NotFound(f"blob {digest} is not a manifest")
        if f"sha256:{hashlib.sha256(content).hexdigest()}" != digest:
            raise Unavailable(f"a manager sent corrupt data for {digest}")
        return content
