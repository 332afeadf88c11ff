"""Writes the files that the leader sends into the read-only directory of a task of the proxy."""

import asyncio
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from cluster.errors import Unavailable
from cluster.model.messages.node_step import NodeStep

_THREAD = ThreadPoolExecutor(1)  # a cancelled step ends before the next one begins


class WriteFiles(NodeStep, frozen=True, kw_only=True, tag="write-proxy-files"):
    """Asks a node to replace the files of a task.

    The step's data maps the paths of all files to their contents in MessagePack. The content of a
    file that has not changed is nil.
    """

    task_id: str


async def write_files(root: Path, step: WriteFiles, sent: AsyncIterator[bytes], _: object) -> None:
    """Carry out the step; `root` has the tmpfs of each task (see `TaskFiles`)."""
    data = b"".join([chunk async for chunk in sent])
    with Unavailable.wraps("cannot write the files of the proxy", OSError, ValueError):
        top = _directory_of(root, step.task_id)
        files = msgspec.msgpack.decode(data, type=dict[str, bytes | None])
        await asyncio.wrap_future(_THREAD.submit(_write, top, files))


def _directory_of(root: Path, task_id: str) -> Path:
    """Return the task's only directory that contains `routes`, or raise `ValueError`.

    The directories of other tasks are never opened, as their content comes from users.
    """
    if task_id not in (entry.name for entry in root.iterdir()):
        raise ValueError(f"task {task_id} has no files")
    found = list((root / task_id).glob("*/routes"))
    if len(found) != 1:
        raise ValueError(f"task {task_id} has {len(found)} directories of routes instead of one")
    return found[0].parent


def _write(top: Path, files: dict[str, bytes | None]) -> None:
    """Write the files that have changed, and remove those that are not listed.

    Files are written in alphabetical order and removed in the reverse order, so a domain's
    `passwords` exist for as long as its `routes` do.
    """
    for name, content in sorted(files.items()):
        if {"", ".."} & set(name.split("/")):
            raise ValueError("a path leaves the directory")
        if content is not None:
            _replace_file(top, name, content)
    _remove_unlisted(top, files)


def _replace_file(top: Path, name: str, content: bytes) -> None:
    """Replace a file in one step, and make it readable for all users whatever the umask is."""
    for directory in reversed(Path(name).parents):
        (top / directory).mkdir(exist_ok=True)
        (top / directory).chmod(0o755)
    staged = top / "new"
    staged.write_bytes(content)
    staged.chmod(0o644)
    staged.replace(top / name)


def _remove_unlisted(top: Path, files: dict[str, bytes | None]) -> None:
    """Remove other files and empty directories, except for the entries of `top` itself."""
    for path in sorted(top.glob("*/**/*"), reverse=True):
        if path.is_file() and str(path.relative_to(top)) not in files:
            path.unlink()
        elif path.is_dir() and not any(path.iterdir()):
            path.rmdir()
