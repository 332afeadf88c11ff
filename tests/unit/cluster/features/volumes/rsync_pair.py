"""Copies a directory with both ends of the real rsync, and applies the patches of a move."""

import asyncio
from pathlib import Path

from cluster.features.volumes.node.confinement import closed_directory
from cluster.features.volumes.node.mirror_patches import apply_patches
from cluster.features.volumes.node.programs import push, take
from cluster.rpc.bounded_stream import BoundedStream


async def by_rsync(source: Path, target: Path, *, by_content: bool = False) -> int:
    forth, back, sizes = BoundedStream(2), BoundedStream(2), []

    async def send(data: bytes) -> None:
        sizes.append(len(data))
        await forth.put(data)

    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        sending = group.create_task(push(source, back, send, is_quiet=True, by_content=by_content))
        sending.add_done_callback(lambda _: forth.end())
        await take(target, forth, back.put, by_content=by_content)
        back.end()
    return sum(sizes)


def patch(directory, batches):
    with closed_directory(directory) as descriptor:
        for batch in batches:
            apply_patches(descriptor, batch)
