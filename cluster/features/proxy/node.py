"""Writes the files that the leader sends into the read-only directory of a task of the proxy."""

import asyncio
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from cluster.errors import Unavailable
from cluster.model.node_step import NodeStep

_THREAD = ThreadPoolExecutor(1)  # a cancelled step ends before the next one begins


class WriteFiles(NodeStep, frozen=True, kw_only=True, tag="write-proxy-files"):
    """Its data is MessagePack: the content of all files by their paths, nil if it is unchanged."""

    task_id: str


async def write_files(root: Path, step: WriteFiles, sent: AsyncIterator[bytes], _: object) -> None:
    """Carry out the step; `root` has the tmpfs of each task (`cluster.executor.task_files`)."""
    data = b"".join([chunk async for chunk in sent])
    with Unavailable.wraps("cannot write the files of the proxy", OSError, ValueError):
        [top] = (one.parent for one in root.glob("*/*/routes") if one.parts[-3] == step.task_id)  # noqa: ASYNC240
        files = msgspec.msgpack.decode(data, type=dict[str, bytes | None])
        await asyncio.wrap_future(_THREAD.submit(_write, top, files))


def _write(top: Path, files: dict[str, bytes | None]) -> None:
    """Replace each file in one step. A password comes before its routes, and goes after them."""
    for name, content in sorted(files.items()):
        if {"", ".."} & set(name.split("/")):
            raise ValueError("a path leaves the directory")
        if content is not None:
            for directory in reversed(Path(name).parents):
                (top / directory).mkdir(exist_ok=True)
                (top / directory).chmod(0o755)
            (top / "new").write_bytes(content)
            (top / "new").chmod(0o644)
            (top / "new").replace(top / name)
    for path in sorted(top.glob("*/**/*"), reverse=True):
        if path.is_file() and str(path.relative_to(top)) not in files:
            path.unlink()
        elif path.is_dir() and not any(path.iterdir()):
            path.rmdir()
