"""Asks Redis and its kin to write their keys to their volumes, before a snapshot is taken.

With its default settings, Redis writes its file up to an hour after a change. The node speaks the
server's protocol (RESP) itself, and changes no setting. `redis_processes` finds the servers and
their sockets, and `redis_settings` their passwords.

A save must not harm the service. SAVE blocks the server, but needs no memory and may fail without
consequence, so it serves small data. BGSAVE forks, and after its failure the server refuses all
writes until a save succeeds. So large data is saved only if memory, disk and permissions allow it.

This module matches text of Redis: the fields of INFO.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from typing import Final

from cluster.engine.engine import Engine
from cluster.features.volumes.node.files import in_thread, room_at
from cluster.features.volumes.node.redis_processes import RedisProcess, redis_processes
from cluster.features.volumes.node.redis_settings import RedisSettings
from cluster.features.volumes.node.volume_users import inspect_all, mounters_of
from cluster.features.volumes.steps import SAVE_KEYS_S, SaveKeys
from cluster.model.spec_struct import Json
from cluster.model.volumes.unsaved_keys import TURNED_OFF, Unsaved
from cluster.runtime.log import log

MAX_BLOCKING_BYTES: Final = 16 << 20
"""A server that uses so much memory saves in about a tenth of a second."""

FORK_SHARE: Final = 1.1
"""At worst, writes during a save make the kernel copy each page. Page tables come on top."""

ANSWER_S: Final = 10.0
"""A server that is silent for longer is paused or stuck in a script."""

_POLL_S: Final = 0.1
_MAX_REPLY_BYTES: Final = 1 << 20  # the container chooses the replies
_BUSY_FIELDS: Final = (
    "rdb_bgsave_in_progress",
    "aof_rewrite_in_progress",
    "module_fork_in_progress",
)


class RedisSaves:
    """The saves of one node."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._forking = asyncio.Lock()  # two forks must not count on the same free memory
        self._running: dict[RedisProcess, asyncio.Task[Unsaved | None]] = {}
        self._failed_forks: dict[RedisProcess, int] = {}  # with the time of the last save then

    async def save(self, step: SaveKeys) -> dict[str, Unsaved]:
        """Have the servers of some volumes save; return why some of them have not, by volume."""
        processes = await in_thread(redis_processes)
        if not processes:
            return {}
        for ended in self._failed_forks.keys() - processes:
            del self._failed_forks[ended]
        writers = await mounters_of(self._engine, step.volumes, counts_readers=False)
        containers = list((await inspect_all(self._engine, writers)).values())
        servers = await in_thread(_with_containers, processes, containers)
        deadline_s = asyncio.get_running_loop().time() + SAVE_KEYS_S
        unsaved: dict[str, Unsaved] = {}
        for process, (volume, inspected) in servers.items():
            if volume not in step.volumes:
                continue
            try:
                async with asyncio.timeout_at(deadline_s):
                    reason = await self._save_to_the_end(process, inspected)
            except TimeoutError:
                reason = "slow"
            except OSError:
                reason = "unreachable"
            if reason is not None:
                log.info("redis has not saved", volume=volume, reason=reason)
                unsaved[volume] = reason
        return unsaved

    async def _save_to_the_end(self, process: RedisProcess, inspected: Json) -> Unsaved | None:
        """Save, also if the step ends: a fork that fails unwatched stops the server's writes."""
        while earlier := self._running.get(process):  # it lacks the newest keys
            await asyncio.wait([earlier])

        def forget(ended: asyncio.Task[Unsaved | None]) -> None:
            del self._running[process]
            if not ended.cancelled():
                ended.exception()  # nobody may be waiting for it any more

        running = asyncio.create_task(self._save(process, inspected))  # noqa: TID251 - see above
        self._running[process] = running
        running.add_done_callback(forget)
        return await asyncio.shield(running)

    async def _save(self, process: RedisProcess, inspected: Json) -> Unsaved | None:
        if await in_thread(process.has_open_log):
            return None
        settings = await in_thread(RedisSettings, inspected, process.read)
        if process.program == "dragonfly":  # each save would leave one more file
            return None if settings.mentions("snapshot_cron") else "dragonfly"
        reason: Unsaved = "unreachable"
        for address in await in_thread(process.addresses):
            async with contextlib.AsyncExitStack() as held:
                try:
                    server = await held.enter_async_context(_connected(process, address))
                    async with asyncio.timeout(ANSWER_S):
                        is_admitted = await server.log_in(settings)
                except ConnectionError, FileNotFoundError:  # as at a port for TLS
                    continue
                if is_admitted:
                    return await self._save_changes(server, process, inspected, settings)
                reason = "locked"
                break
        return TURNED_OFF if settings.has_saving_off else reason

    async def _save_changes(
        self, server: _Server, process: RedisProcess, inspected: Json, settings: RedisSettings
    ) -> Unsaved | None:
        info = await server.info()
        if info.number("aof_enabled") or info.number("loading"):
            return None
        info = await server.idle_info()  # a save that is under way lacks the newest changes
        name = await server.setting("dbfilename") or "dump.rdb"
        # A replica that has got its keys without a file does not count them as changes.
        lacks_file = info.has_keys and not await in_thread(process.has_file, name)
        if not info.number("rdb_changes_since_last_save") and not lacks_file:
            return None
        rules = await server.setting("save")
        # Such a server would load the file at its next start, with keys that are long outdated.
        if rules == "" or (rules is None and settings.has_saving_off):
            return TURNED_OFF
        if await in_thread(room_at, process.data) < info.number("used_memory"):
            return "disk"
        if info.number("used_memory") <= MAX_BLOCKING_BYTES:
            return None if await server.save("SAVE") else "failed"
        if not await in_thread(process.may_replace, name, inspected):
            return "failed"
        async with self._forking:
            return await self._fork(server, process, inspected["Id"])

    async def _fork(
        self, server: _Server, process: RedisProcess, container_id: str
    ) -> Unsaved | None:
        """Save in the background; after a failure, not until the server has saved by itself."""
        info = await server.idle_info()
        if info.has_failed or self._failed_forks.get(process) == info.number("rdb_last_save_time"):
            return "failed"
        free_bytes = await in_thread(process.free_memory_bytes, container_id)
        if free_bytes < FORK_SHARE * info.number("used_memory_rss"):
            return "memory"
        if await server.save("BGSAVE"):
            return None
        # Nothing else ends the refusal of writes, which could last for an hour.
        is_saved = (await server.info()).has_failed and await server.save("SAVE")
        self._failed_forks[process] = (await server.info()).number("rdb_last_save_time")
        return None if is_saved else "failed"


class _Info:
    """The reply to INFO."""

    def __init__(self, text: str) -> None:
        pairs = (line.partition(":") for line in text.splitlines())
        self._fields: Mapping[str, str] = {name: value for name, _, value in pairs}

    @property
    def has_keys(self) -> bool:
        return any(value.startswith("keys=") for value in self._fields.values())

    @property
    def has_failed(self) -> bool:
        return self._fields.get("rdb_last_bgsave_status") == "err"

    def number(self, name: str) -> int:
        """Return a field; 0 if it is missing, as those about saves are for a sentinel."""
        try:
            return int(self._fields.get(name, ""))
        except ValueError:
            return 0


class _Server:
    """A connection to a server; its methods raise `ConnectionError` if that speaks no RESP."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def log_in(self, settings: RedisSettings) -> bool:
        """Return whether the server answers INFO, at once or after one of the logins."""
        if await self._ask("INFO", "persistence") is not None:
            return True
        for login in await in_thread(lambda: settings.logins):
            if await self._ask("AUTH", *login) and await self._ask("INFO", "persistence"):
                return True
        return False

    async def info(self) -> _Info:
        reply = await self._ask("INFO")
        if not reply:  # it has answered before, so a script is keeping it busy
            raise TimeoutError
        return _Info(reply[0])

    async def idle_info(self) -> _Info:
        """Return `info` once the server has no child; it allows only one at a time."""
        info = await self.info()
        while any(map(info.number, _BUSY_FIELDS)):
            await asyncio.sleep(_POLL_S)
            info = await self.info()
        return info

    async def setting(self, name: str) -> str | None:
        """Return a setting; None if CONFIG is not allowed."""
        reply = await self._ask("CONFIG", "GET", name)
        return reply[-1] if reply else None

    async def save(self, command: str) -> bool:
        """Return whether a save has worked; one that the server has just begun is as good."""
        is_accepted = await self._ask(command) is not None
        if not is_accepted and not (await self.info()).number("rdb_bgsave_in_progress"):
            return False
        return not (await self.idle_info()).has_failed

    async def _ask(self, *words: str) -> list[str] | None:
        """Return the texts of a reply, or None for an error, whose text may quote a password."""
        encoded = [word.encode(errors="surrogateescape") for word in words]
        parts = b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded)
        self._writer.write(b"*%d\r\n%b" % (len(encoded), parts))
        await self._writer.drain()
        try:
            line = await self._reader.readuntil(b"\r\n")
            if line.startswith(b"-"):
                return None
            if line == b"*0\r\n":
                return []
            if line == b"*2\r\n":  # a setting's name and value
                return [await self._text(await self._reader.readline()) for _ in range(2)]
            return [await self._text(line)]
        except EOFError, ValueError, asyncio.LimitOverrunError:
            raise ConnectionError from None

    async def _text(self, line: bytes) -> str:
        if line.startswith(b"+"):
            return line[1:].decode(errors="replace").strip()
        if not line.startswith(b"$") or int(line[1:]) > _MAX_REPLY_BYTES:
            raise ConnectionError
        data = await self._reader.readexactly(int(line[1:]) + len(b"\r\n"))
        return data.removesuffix(b"\r\n").decode(errors="replace").replace("\0", "")


def _with_containers(
    processes: list[RedisProcess], containers: list[Json]
) -> dict[RedisProcess, tuple[str, Json]]:
    """Return the servers of some containers, each with its volume and its container."""
    servers = {}
    for process in processes:
        for inspected in containers:
            with contextlib.suppress(OSError):  # one of the two has ended
                if volume := process.volume_in(inspected):
                    servers[process] = volume, inspected
    return servers


@contextlib.asynccontextmanager
async def _connected(
    process: RedisProcess, address: str | tuple[str, int]
) -> AsyncIterator[_Server]:
    connection = await in_thread(process.connect, address, ANSWER_S)
    reader, writer = await asyncio.open_connection(sock=connection)
    try:
        yield _Server(reader, writer)
    finally:
        writer.transport.abort()
