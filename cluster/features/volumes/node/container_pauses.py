"""Finds the containers that use volumes, and pauses them while a snapshot is taken.

For each pause a separate process, the *guard* (`pause_guard`), pauses the containers and lets them
continue. In case the guard dies together with ``stackd``, a file lists the paused containers, so
that the next start can unpause them.
"""

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import Awaitable, Callable, Collection, Iterable
from pathlib import Path
from typing import Any, Final

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory, source_of
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.features.volumes.node.child_process import ChildProcess
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.route_refresh import RouteRefresh
from cluster.model.volume import MAX_PAUSE_HINT
from cluster.runtime.log import log
from stack.engine_api.host_paths import is_within, normal_path

UNUSED_TRIES: Final = 50
UNUSED_PAUSE_S: Final = 0.1
"""How often and with which pause to look whether containers with a volume have ended."""

_LIVE: Final = ["running", "paused", "restarting"]
_GUARD: Final = (sys.executable, "-I", "-S", str(Path(__file__).with_name("pause_guard.py")))


class ContainerPauses:
    """The pauses of one node."""

    def __init__(self, engine: Engine, file: Path) -> None:
        """Pause containers of `engine`; `file` survives a reboot."""
        self._engine = engine
        self._file = file
        self._guards: dict[ChildProcess, list[str]] = {}
        self._beginning = asyncio.Lock()
        self._routes = RouteRefresh(engine)

    async def recover(self) -> None:
        """Let the containers continue that an earlier process has paused.

        Raises:
            Unavailable: the engine does not respond; retry.
        """
        if self._file.exists():
            # A power failure may have cut the file off, but it has ended the containers too.
            with contextlib.suppress(ValueError):
                paused = json.loads(self._file.read_text())
                await self._unpause(paused)
                await self._routes.after_pause(paused, self._file.stat().st_mtime)
            self._file.unlink()

    async def check_unused(self, volumes: Collection[str]) -> None:
        """Check that no container can write to the volumes.

        Raises:
            FailedPrecondition: such a container runs.
        """
        for volume in volumes:
            await _wait_until_unused(volume, self._users)

    async def check_unmounted(self, volume: str) -> None:
        """Check as `check_unused` does, but allow bind mounts of the volume's directory."""
        await _wait_until_unused(volume, self._with_volume_mount)

    async def run_paused(
        self, volumes: Collection[str], limit_s: float, work: Callable[[], Awaitable[None]]
    ) -> float:
        """Run `work` while no container writes to the volumes; return the seconds of the pause.

        Raises:
            FailedPrecondition: it has not ended within `limit_s`, or something could write.
            ClusterError: from `work` or the engine.
        """
        too_long = FailedPrecondition(
            f"the pause has reached its limit of {limit_s:g} s, and the containers continue",
            MAX_PAUSE_HINT,
        )
        guard, users, end_s = await self._start_guard(volumes, limit_s)
        began_at_s = time.time()  # noqa: TID251 - the engine dates its events by this clock
        try:
            async with asyncio.timeout_at(end_s):
                if (output := await guard.read()) != b"paused\n":
                    raise Unavailable(f"containers cannot be paused: {output.decode().strip()}")
                await self._check_paused(volumes, users)
                await work()
                await self._check_paused(volumes, users)
        except TimeoutError:
            raise too_long from None
        finally:
            with contextlib.closing(guard):
                guard.end_input()
                paused = self._guards.get(guard, ())
                if await guard.wait():  # it was killed
                    await self._unpause(paused)
                output = await guard.read()
            self._write_file()
            await self._routes.after_pause(users, began_at_s)
        pause_s = float(output or 0)
        log.info("containers paused", volumes=",".join(volumes), seconds=round(pause_s, 3))
        return pause_s if users else 0.0

    async def _start_guard(
        self,
        volumes: Collection[str],
        limit_s: float,
    ) -> tuple[ChildProcess, set[str], float]:
        """Start a guard for the containers that use the volumes; return it, their IDs and a time.

        It first waits until no other guard has one of them paused. After that time on the loop's
        clock, the guard may thaw containers that the engine still shows as paused.
        """
        while True:
            async with self._beginning:
                taken = self._guarded_containers()
                users = await self._users(volumes)
                ids = {str(one["Id"]) for one in users}
                if not ids & taken:
                    running = [str(one["Id"]) for one in users if one.get("State") != "paused"]
                    self._write_file(running)
                    arguments = (str(self._engine.socket), str(limit_s), *running)
                    end_s = asyncio.get_running_loop().time() + limit_s
                    guard = ChildProcess((*_GUARD, *arguments))
                    self._guards[guard] = running
                    return guard, ids, end_s
            await asyncio.sleep(UNUSED_PAUSE_S)

    def _guarded_containers(self) -> set[str]:
        running = (ids for guard, ids in self._guards.items() if not guard.has_ended)
        return {container_id for ids in running for container_id in ids}

    async def _check_paused(self, volumes: Collection[str], ids: Collection[str]) -> None:
        for one in await self._users(volumes):
            if one["Id"] not in ids or one.get("State") != "paused":
                raise FailedPrecondition(
                    f"container {_name(one)} was not paused all the time", RUN_AGAIN
                )

    async def _users(self, volumes: Collection[str]) -> list[dict[str, Any]]:
        """Return the containers that can write to the volumes, as the engine lists them."""
        found = [*await self._with_volume_mount(volumes), *await self._with_bind_mount(volumes)]
        return list({one["Id"]: one for one in found}.values())

    async def _with_volume_mount(self, volumes: Collection[str]) -> list[dict[str, Any]]:
        listed = await self._engine.list_containers({"volume": list(volumes), "status": _LIVE})
        # The engine's filter also matches the targets of mounts, so the names are checked again.
        return await self._live_with_mount(listed, lambda mount: mount.get("Name") in volumes)

    async def _with_bind_mount(self, volumes: Collection[str]) -> list[dict[str, Any]]:
        """Return the containers with a writable bind mount in a directory that is a volume's."""
        directories = []
        for name in volumes:
            with contextlib.suppress(NotFound):
                top = data_directory(await self._engine.volume(name))
                directories.append(await in_thread(source_of, top))
        if not any(directories):
            return []

        def writes(mount: dict[str, Any]) -> bool:
            is_written = mount.get("Type") == "bind" and bool(mount.get("RW"))
            source = normal_path(mount.get("Source") or "")
            return is_written and any(one and is_within(source, one) for one in directories)

        return await self._live_with_mount(
            await self._engine.list_containers({"status": _LIVE}), writes
        )

    async def _live_with_mount(
        self, listed: Iterable[dict[str, Any]], is_relevant: Callable[[dict[str, Any]], bool]
    ) -> list[dict[str, Any]]:
        """Return the listed containers that have not ended and have a relevant mount.

        Each container is inspected for its state. On a full disk the engine cannot store a
        container's state, so its list may be out of date.
        """
        users = []
        for one in listed:
            if any(map(is_relevant, one.get("Mounts") or ())):
                with contextlib.suppress(NotFound):
                    state = (await self._engine.inspect(one["Id"]))["State"]["Status"]
                    if state in _LIVE:
                        users.append({**one, "State": state})
        return users

    def _write_file(self, beginning: Iterable[str] = ()) -> None:
        """Record the containers of all running guards, and those whose pause is `beginning`."""
        self._guards = {one: ids for one, ids in self._guards.items() if not one.has_ended}
        paused = [*beginning, *(one for ids in self._guards.values() for one in ids)]
        with contextlib.suppress(OSError):  # backups must also work on a full disk
            if paused:
                self._file.write_text(json.dumps(paused))
            else:
                self._file.unlink(missing_ok=True)

    async def _unpause(self, ids: Iterable[str]) -> None:
        for container_id in ids:
            try:
                await self._engine.unpause(container_id)
            except Unavailable:
                raise
            except ClusterError as error:  # it has ended, or was not paused yet
                log.info("container not continued", container=container_id, error=str(error))


async def _wait_until_unused(
    volume: str, find: Callable[[Collection[str]], Awaitable[list[dict[str, Any]]]]
) -> None:
    """Wait briefly until `find` returns no container for a volume, or else raise."""
    for tries_left in range(UNUSED_TRIES, -1, -1):  # the list lags behind the events
        users = await find([volume])
        if not users:
            return
        if not tries_left:
            raise FailedPrecondition(
                f"container {_name(users[0])} uses volume {volume}: stop it first"
            )
        await asyncio.sleep(UNUSED_PAUSE_S)


def _name(container: dict[str, Any]) -> str:
    return str((container.get("Names") or [container["Id"]])[0]).lstrip("/")
