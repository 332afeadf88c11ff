"""Measures, removes and copies volumes of the local engine, one step at a time, as managers order.

`cluster.agent.node_lines` receives the steps from `cluster.dispatcher.volume_control` and
`volume_copies`. What a copy needs beside a volume lasts as long as the request that has begun the
copy, so nothing is left of one whose leader is gone.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator
from pathlib import Path
from threading import Lock
from typing import Any, Final

import msgspec

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable, Unimplemented
from cluster.executor.volume_files import digest, disk_usage, exchange, pack, remove_tree, unpack
from cluster.log import log
from cluster.model.volume import VolumeStep, is_own
from stack.engine_api.well_known import TASK_ID_LABEL

UNUSED_TRIES: Final = 50
UNUSED_PAUSE_S: Final = 0.1
"""How often and with which pause to look whether containers with a volume have ended."""

RETRY_S: Final = 1.0

_STAGED: Final = ".stackyard-received-"
"""Begins the name of a directory beside a volume's data, with what is to replace the data."""


class VolumeSteps:
    """The steps of one node."""

    def __init__(self, engine: Engine, state_dir: Path) -> None:
        """Work on the volumes of `engine`, which the caller opens.

        Args:
            engine: the local engine.
            state_dir: directory for this node alone that survives a reboot.
        """
        self._engine = engine
        self._records = state_dir / "copied-volumes"
        self._paused = state_dir / "paused-containers"
        self._receiving: dict[str, asyncio.Task[Any]] = {}
        # the copies that need a container to be paused; 0: none, but it has not continued yet
        self._pauses: Counter[str] = Counter()
        self._pause_ended = asyncio.Event()
        self._pausing_now = asyncio.Lock()
        self._is_recovered = asyncio.Event()
        # of threads, which finish what was begun for a lost leader, before others touch the files
        self._changing = Lock()

    async def run(self) -> None:
        """Recover; then, until cancelled, let containers continue whose step was cut off."""
        await self.recover()
        while await self._pause_ended.wait():
            self._pause_ended.clear()
            async with self._pausing_now:
                with contextlib.suppress(OSError):  # the file names more than are paused
                    await self._resume()

    async def recover(self) -> None:
        """Undo the pauses and unfinished copies of an earlier process; no step begins before."""
        while True:
            try:
                await self._recover()
            except (ClusterError, OSError) as error:
                log.warning("cannot clean up after copies of volumes", error=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                self._is_recovered.set()
                return

    async def _recover(self) -> None:
        await asyncio.to_thread(remove_tree, self._records)
        if self._paused.exists():
            with contextlib.suppress(ValueError):  # cut off by a power failure, which ended them
                await self._unpause(json.loads(self._paused.read_text()))
            self._paused.unlink()
        for volume in await self._engine.list_volumes():
            if _has_files(volume):
                await asyncio.to_thread(_remove_staged, Path(volume["Mountpoint"]))

    async def carry_out(
        self, step: VolumeStep, sent: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Carry out a step, and yield what the manager gets; `sent` is what it sends.

        Raises:
            Unimplemented: a newer leader wants something that this version cannot do.
            ClusterError: the reason why it failed.
        """
        await self._is_recovered.wait()
        try:
            if step.action == "sizes":
                yield msgspec.json.encode(await self._sizes(step.volume))
            elif step.action == "remove":
                await self._remove(step.volume)
            else:
                if step.action == "create":
                    await self._engine.create_volume(step.volume, step.labels)
                root = await self._root(step.volume)
                async with contextlib.aclosing(self._copy(step, root, sent)) as chunks:
                    async for data in chunks:
                        yield data
        except OSError as error:
            raise Unavailable(error.strerror or str(error)) from error

    async def _copy(
        self, step: VolumeStep, root: Path, sent: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Carry out a step of a copy from or to the volume in `root`."""
        match step.action:
            case "create" | "keep":
                try:
                    yield b"begun"
                    await asyncio.Event().wait()
                finally:
                    with contextlib.suppress(ClusterError):  # the next copy removes the rest
                        await asyncio.to_thread(self._clean, root, step)
            case "send":  # the volume, or what has changed since the last archive of this copy
                if step.is_final:
                    await self._check_unused(step.volume)
                self._records.mkdir(mode=0o700, exist_ok=True)
                record = self._record(step) if step.copy else None
                archive = pack(root, record, is_quiet=step.is_final or step.is_paused)
                async with (
                    self._pausing(step.volume if step.is_paused else ""),
                    contextlib.aclosing(archive) as chunks,
                ):
                    async for data in chunks:
                        yield data
            case "receive" | "stage":
                await self._receive(step, root, sent)
            case "digest":
                part = _staged(root, step) if step.copy else root
                yield (await asyncio.to_thread(digest, part)).encode()
            case "replace" | "place":
                await self._check_unused(step.volume)
                await asyncio.to_thread(self._replace, root, step)
            case "clean":
                await asyncio.to_thread(self._clean, root, step)
            case _:
                raise Unimplemented(f"this stackd cannot {step.action} volumes: upgrade it")

    async def _sizes(self, volume: str) -> dict[str, int]:
        """Add up the files of all named volumes, or of one."""
        sizes = {}
        for one in await self._engine.list_volumes():
            is_wanted = one["Name"] == volume or (not volume and _has_files(one))
            if is_wanted and one.get("Mountpoint"):
                path = Path(one["Mountpoint"])
                sizes[str(one["Name"])] = await asyncio.to_thread(disk_usage, path)
        return sizes

    async def _remove(self, volume: str) -> None:
        """Remove a volume, and the ended containers of tasks that had it."""
        filters = {"volume": [volume], "status": ["exited", "dead"], "label": [TASK_ID_LABEL]}
        for container in await self._engine.list_containers(filters):
            if any(mount.get("Name") == volume for mount in container.get("Mounts") or ()):
                await self._engine.remove(str(container["Id"]))
        await self._engine.remove_volume(volume)

    async def _receive(self, step: VolumeStep, root: Path, sent: AsyncIterator[bytes]) -> None:
        """Write an archive beside the volume, where it stays until `replace` or `place`."""
        if await asyncio.to_thread(root.is_mount):
            raise FailedPrecondition(
                f"a disk is mounted at {root}, which a copy cannot replace: mount it at"
                f" {root.parent}, with the files in its folder {root.name}"
            )
        staged, is_move = _staged(root, step), step.action == "stage"
        await self._end_former(step.volume)
        if not staged.exists():
            if is_move:
                await self._check_unused(step.volume)
            await asyncio.to_thread(self._make_room, root, staged, is_move=is_move)
        try:
            await unpack(staged, sent, is_update=is_move)
        except BaseException:
            await asyncio.to_thread(remove_tree, staged)
            raise

    async def _end_former(self, volume: str) -> None:
        """End a copy into the same volume that a lost leader has begun."""
        former, task = self._receiving.get(volume), asyncio.current_task()
        if task is not None:
            self._receiving[volume] = task
        if former is not None and former is not task and not former.done():
            former.cancel()
            await asyncio.wait({former})

    # -- in threads --------------------------------------------------------------------------

    def _make_room(self, root: Path, staged: Path, *, is_move: bool) -> None:
        """Make an empty directory beside a volume, in place of what was left there."""
        with self._changing:
            _remove_staged(root)
            if is_move:
                _empty(root, staged)
            staged.mkdir(mode=0o700)

    def _replace(self, root: Path, step: VolumeStep) -> None:
        """Let what was received take the place of the volume's data."""
        staged = _staged(root, step)
        with self._changing:
            if not staged.exists():
                raise NotFound(f"nothing was received for volume {step.volume}")
            if step.action == "replace":
                exchange(root, staged)
            elif any(root.iterdir()):
                raise FailedPrecondition(
                    f"volume {step.volume} got other data here meanwhile: run the command again to"
                    " replace it"
                )
            else:
                staged.rename(root)  # in one step, too
            os.sync()  # before anybody relies on it
            remove_tree(staged)

    def _clean(self, root: Path, step: VolumeStep) -> None:
        """Remove what a copy needed."""
        with self._changing:
            self._record(step).unlink(missing_ok=True)
            remove_tree(_staged(root, step))

    def _record(self, step: VolumeStep) -> Path:
        """Return the file that says what the archives of a copy have contained so far."""
        return self._records / Path(step.copy).name

    # -- volumes and their containers --------------------------------------------------------

    async def _root(self, name: str) -> Path:
        """Return the directory with a volume's files.

        Raises:
            FailedPrecondition: they are not in the engine's own directory.
        """
        volume = await self._engine.volume(name)
        if not _has_files(volume):
            raise FailedPrecondition(
                f"volume {name} has a driver or device of its own: its data is not in the engine's"
                " directory"
            )
        return Path(volume["Mountpoint"])

    async def _running(self, volume: str) -> list[dict[str, Any]]:
        filters = {"volume": [volume], "status": ["running", "paused", "restarting"]}
        found = await self._engine.list_containers(filters)
        return [  # the filter also finds paths in containers
            one for one in found if any(m.get("Name") == volume for m in one.get("Mounts") or ())
        ]

    async def _check_unused(self, volume: str) -> None:
        """Check that no container can write to a volume.

        Raises:
            FailedPrecondition: one runs.
        """
        running = await self._running(volume)
        for _ in range(UNUSED_TRIES):  # the engine's list lags behind its events
            if not running:
                return
            await asyncio.sleep(UNUSED_PAUSE_S)
            running = await self._running(volume)
        name = (running[0].get("Names") or [running[0]["Id"]])[0].lstrip("/")
        raise FailedPrecondition(f"container {name} uses volume {volume}: stop it first")

    @contextlib.asynccontextmanager
    async def _pausing(self, volume: str) -> AsyncIterator[None]:
        """Pause the containers with a volume; "" for none."""
        if not volume:
            yield
            return
        ids: list[str] = []
        try:
            async with self._pausing_now:
                await self._resume()
                for one in await self._running(volume):
                    container_id = str(one["Id"])
                    is_ours = container_id in self._pauses
                    if one.get("State") == "paused" and not is_ours:
                        continue  # by a user
                    ids.append(container_id)
                    self._pauses[container_id] += 1
                    self._write_paused()
                    if not is_ours:
                        await self._engine.pause(container_id)
            yield
        finally:
            self._pauses.subtract(ids)
            self._pause_ended.set()  # the end of the request may cancel what follows
            async with self._pausing_now:
                await self._resume()

    async def _resume(self) -> None:
        """Let the containers continue that no copy needs paused; hold `_pausing_now`."""
        unneeded = [one for one, copies in self._pauses.items() if not copies]
        await self._unpause(unneeded)
        for container_id in unneeded:
            del self._pauses[container_id]
        self._write_paused()

    def _write_paused(self) -> None:
        if self._pauses:
            self._paused.write_text(json.dumps(list(self._pauses)))
        else:
            self._paused.unlink(missing_ok=True)

    async def _unpause(self, ids: list[str]) -> None:
        """Let containers continue, however long the engine takes to respond."""
        for container_id in ids:
            while True:
                try:
                    await self._engine.unpause(container_id)
                except Unavailable:
                    await asyncio.sleep(RETRY_S)
                    continue
                except ClusterError as error:  # it has ended, or was not paused yet
                    log.info("container not continued", container=container_id, error=str(error))
                break


def _staged(root: Path, step: VolumeStep) -> Path:
    """Return where the data of a copy waits to replace that in `root`."""
    return root.parent / f"{_STAGED}{Path(step.copy).name}"


def _remove_staged(root: Path) -> None:
    """Remove what lost leaders and earlier processes have left beside a volume."""
    for left in root.parent.glob(f"{_STAGED}*"):
        remove_tree(left)


def _empty(root: Path, staged: Path) -> None:
    """Take an old copy out of the volume and remove it: there may be no room for two."""
    staged.mkdir()
    for one in root.iterdir():
        one.rename(staged / one.name)
    remove_tree(staged)


def _has_files(volume: dict[str, Any]) -> bool:
    return is_own(str(volume.get("Driver")), volume.get("Options"))
