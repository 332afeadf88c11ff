"""Runs tar for archives of volumes, and rsync for transfers between nodes.

Both keep owners, modes, times, links, extended attributes, ACLs and holes, and both run in a
`closed_host`.  Archives are as `stack.engine_api.volume_archive` describes.  The two ends of rsync
talk over a link that the leader orders; each node fixes the options of its own end.

A `closed_host` is a mount namespace that shows no data of the host but the volume (`confinement`).

This module matches text of tar and rsync.
"""

import asyncio
import contextlib
import os
import re
import shutil
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection
from pathlib import Path
from typing import Final, NamedTuple

from cluster.engine.delivery_records import record_to_carry
from cluster.engine.directory_trees import ENVIRONMENT, write_out
from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.volumes.node.child_process import ChildProcess, DataProgram, count_oom_kills
from cluster.features.volumes.node.confinement import DIRECTORY, check_mounts, closed_host, path_of
from cluster.features.volumes.node.files import in_thread, remove_devices
from cluster.runtime.task_group import run_beside
from cluster.system import libc
from stack.engine_api.volume_archive import ArchiveReader, ArchiveWriter, DamagedArchive
from stack.engine_api.volume_markers import RECORD_FILE

Send = Callable[[bytes], Awaitable[None]]

_TAR: Final = (
    "tar", f"--directory={DIRECTORY}", "--file=-", "--numeric-owner", "--xattrs",
    "--xattrs-include=*", "--acls",
)  # fmt: skip
_CHANGED_MEANWHILE: Final = 1
_FAILED: Final = 2
"""The exit status of tar when files changed while it read them, and when it could not read some."""

_REPLACED_MEANWHILE: Final = re.compile(
    rb"(?:Not a directory|Too many levels of symbolic links|Cannot readlink: Invalid argument"
    rb"|No such file or directory|due to previous errors)$"
)
"""The ends of tar's messages when a container removes or replaces what tar is about to read."""

# By default rsync compares whole seconds, and misses a file that is written twice within one.
_RSYNC: Final = ("--delete", "--ignore-errors", "--numeric-ids", "--modify-window=-1")
_RSYNC_FLAGS: Final = "-rlptgoDHAXS"
_RSYNC_ABILITIES: Final = "e.LsfxCv"
"""The abilities that rsync 3.2 announces to a server. A later client is granted no more."""

_RSYNC_PARTIAL: Final = (23, 24)
"""The exit status of rsync when some files could not be copied, or had vanished."""

_AS_CLIENT: Final = ("sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >&2', "sh")
_REMOTE_SHELL: Final = "sh -c 'exec 5<&0; cat <&5 >&4 & exec cat <&3'"
"""Together they make the standard input and output of rsync its connection to the server."""

_WAKE_EVERY_S: Final = 1.0
"""At the end of a transfer, rsync tells its receiving child by a signal to exit. In rsync 3.5, a
child that gets the signal just before it polls sleeps for a minute, or until the next signal."""

_SENT_BYTES: Final = 64 * 1024  # of a record at a time, as a pipe would give them
_KEPT_BYTES: Final = 1024 * 1024  # of the messages of a program
_SHOWN_CHARACTERS: Final = 300  # of those messages, in an error
_SHOWN_BYTES: Final = 4 * _SHOWN_CHARACTERS  # the most that they take in UTF-8


class _End(NamedTuple):
    status: int
    messages: bytes
    has_memory_run_out: bool  # on this host, while the program ran

    def __str__(self) -> str:
        text = " ".join(self.messages[:_SHOWN_BYTES].decode(errors="replace").split())
        return text[:_SHOWN_CHARACTERS] or f"exit status {self.status}"


async def pack(root: Path, send: Send, *, is_quiet: bool) -> bytes:
    """Send an archive of the files below `root`, and return the last block, which completes it.

    With `is_quiet` nothing writes there, so a file that changes is an error.

    Raises:
        FailedPrecondition: something is mounted below `root`.
        Unavailable: tar could not read everything.
    """
    check_mounts(root)
    options = ["--format=posix", "--pax-option=delete=atime,delete=ctime", "--sparse"]
    if not is_quiet:
        options.append("--warning=none")
    written = ArchiveWriter()

    async def add(data: bytes) -> None:
        written.add(data)
        await send(data)

    record = await in_thread(_record_as_member, root)
    for start in range(0, len(record), _SENT_BYTES):
        await add(record[start : start + _SENT_BYTES])
    end = await _run((*_TAR, "--create", *options, "."), root, None, add, is_writable=False)
    has_only_changed = end.status == _CHANGED_MEANWHILE or (
        end.status == _FAILED and all(map(_REPLACED_MEANWHILE.search, end.messages.splitlines()))
    )
    if end.status and (is_quiet or not has_only_changed):
        raise Unavailable(f"tar cannot read the volume: {end}")
    return written.trailer()


def _record_as_member(root: Path) -> bytes:
    """Return the record beside a volume as a member of its archive; nothing if there is none."""
    beside = record_to_carry(root)
    if beside is None:
        return b""
    status = beside.stat()
    content = beside.read_bytes()
    member = tarfile.TarInfo(f"./{RECORD_FILE}")
    member.size = len(content)
    member.mode = 0o600
    member.uid = status.st_uid
    member.gid = status.st_gid
    member.mtime = int(status.st_mtime)
    padding = bytes(-len(content) % tarfile.BLOCKSIZE)
    return member.tobuf(tarfile.PAX_FORMAT) + content + padding


async def unpack(root: Path, chunks: AsyncIterator[bytes]) -> None:
    """Unpack an archive into `root`, and write it to the disk.

    Raises:
        FailedPrecondition: the data is damaged or does not fit; `root` may have a part of it.
        ClusterError: from `chunks`.
    """
    archive = ArchiveReader()

    async def content() -> AsyncGenerator[bytes]:
        async for chunk in chunks:
            yield archive.feed(chunk)
        archive.check()

    command = (*_TAR, "--extract", "--same-owner", "--preserve-permissions")
    try:
        async with contextlib.aclosing(content()) as data:
            end = await _run(command, root, data, None, is_writable=True)
    except DamagedArchive as error:
        raise FailedPrecondition(str(error)) from None
    if end.status:
        raise FailedPrecondition(f"tar cannot write the volume: {end}")
    await _remove_devices_and_sync(root)


def check_rsync() -> None:
    """Check that this node can be an end of a move.

    Raises:
        FailedPrecondition: rsync is missing.
    """
    if shutil.which("rsync", path=ENVIRONMENT["PATH"]) is None:
        raise FailedPrecondition(
            "volumes are moved and copied by rsync: install it there, 3.2 or newer"
        )


async def push(
    root: Path, received: AsyncIterator[bytes], send: Send, *, is_quiet: bool, by_content: bool
) -> None:
    """Make the directory of the `take` at the other end equal to `root`.

    Args:
        root: the directory.
        received: what the other end sends.
        send: sends data there.
        is_quiet: nothing writes to `root`, so every file must arrive.
        by_content: files are read even if their sizes and times are equal; at both ends or none.

    Raises:
        FailedPrecondition: something is mounted below `root`.
        Unavailable: rsync failed.
    """
    check_mounts(root)
    command = (
        *_AS_CLIENT, "rsync", _rsync_flags(by_content=by_content), *_RSYNC, "--no-inc-recursive",
        "--blocking-io", f"--rsh={_REMOTE_SHELL}", f"{DIRECTORY}/", f"target:{DIRECTORY}/",
    )  # fmt: skip
    end = await _run(command, root, received, send, is_writable=False)
    _check_rsync_end(end, () if is_quiet else _RSYNC_PARTIAL)


async def take(
    root: Path,
    received: AsyncIterator[bytes],
    send: Send,
    *,
    by_content: bool,
    basis: Path | None = None,
    below_bytes: int | None = None,
) -> None:
    """Receive into `root` what `push` sends, and write it to the disk.

    Files that are the same in `basis` become hard links, and of others only the changes travel.
    With `below_bytes`, files of that size or more are left as they are in `root`. Whether missing
    files are an error is left to `push`.

    Raises:
        Unavailable: rsync failed.
    """
    flags = _rsync_flags(by_content=by_content) + _RSYNC_ABILITIES
    top = Path(os.path.commonpath((root, basis or root)))  # links are made within one mount
    links = [f"--link-dest={DIRECTORY / basis.relative_to(top)}"] if basis else []
    target = f"{DIRECTORY / root.relative_to(top)}/"
    limit = [f"--max-size={below_bytes - 1}"] if below_bytes else []
    command = ("rsync", "--server", flags, *_RSYNC, *links, *limit, ".", target)
    end = await _run(command, top, received, send, is_writable=True, needs_waking=True)
    _check_rsync_end(end, _RSYNC_PARTIAL)
    await _remove_devices_and_sync(root)


def _rsync_flags(*, by_content: bool) -> str:
    return f"{_RSYNC_FLAGS}c" if by_content else _RSYNC_FLAGS  # "c" is short for --checksum


def _check_rsync_end(end: _End, harmless: Collection[int]) -> None:
    if end.status and end.status not in harmless:
        text = f"rsync cannot copy the volume: {end}"
        if end.has_memory_run_out:  # rsync reports a killed child only as a closed connection
            text += f" (meanwhile a process was killed on {os.uname().nodename}, as memory ran out)"
        raise Unavailable(text)


async def _remove_devices_and_sync(root: Path) -> None:
    await in_thread(remove_devices, root)
    await in_thread(write_out, root)


async def _run(
    command: tuple[str, ...],
    root: Path,
    received: AsyncIterator[bytes] | None,
    send: Send | None,
    *,
    is_writable: bool,
    needs_waking: bool = False,
) -> _End:
    """Run a program on `root`, with `received` as its input; its output is sent.

    Without `send`, all input is fed to the program before its end is awaited.
    """
    earlier_kills = count_oom_kills()
    with open(libc.memfd_create("messages"), "rb") as errors:  # noqa: PTH123, ASYNC230 - in memory
        with closed_host(root, is_writable=is_writable) as namespace:
            entering = ("nsenter", f"--mount={path_of(namespace)}", *command)
            name = "tar" if command[0] == "tar" else "rsync"
            process = DataProgram(name, entering, errors, pass_fds=(namespace,), env=ENVIRONMENT)

        async def work() -> int:
            if send is None:
                await _feed(process, received)
            while data := await process.read():
                if send is not None:
                    await send(data)
            return await process.wait()

        async with process:
            feeding = [] if send is None else [_feed(process, received)]
            status = await run_beside(work(), *feeding, _watch(process, needs_waking=needs_waking))
        messages = os.pread(errors.fileno(), _KEPT_BYTES, 0)
        return _End(status, messages, has_memory_run_out=count_oom_kills() > earlier_kills)


async def _watch(process: DataProgram, *, needs_waking: bool) -> None:
    """Fail if the program is killed; its children may keep its output open, and wait for ever."""
    while not process.has_ended:
        await asyncio.sleep(_WAKE_EVERY_S)
        if needs_waking:
            process.wake()
    await process.wait()


async def _feed(process: ChildProcess, data: AsyncIterator[bytes] | None) -> None:
    """Write all data to a program, unless it fails first: then its status says why."""
    if data is not None:
        async for chunk in data:
            if not await process.write(chunk) and await process.wait():
                return
    process.end_input()
