"""Keeps the log of each container that this node removes, and prunes the kept logs.

The engine's client calls `keep` before every removal, whichever part of the node asks for it.
`directory` has the files, and `rules` decides which logs go.
"""

import asyncio
import contextlib
import threading
from typing import Final

from msgspec.structs import replace

from cluster.errors import ClusterError, NotFound, Unavailable
from cluster.executor.log_files import kept_logs_directory
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.features.interface import NodeContext
from cluster.features.logs import rules
from cluster.features.logs.node.containers import full_record, has_json_log, log_paths
from cluster.features.logs.node.directory import LogDirectory
from cluster.features.logs.record import LogRecord
from cluster.model.ids import TaskId
from cluster.model.log_retention import LogRetention
from cluster.model.spec_struct import Json, Labels
from cluster.model.tasks.hooks import owner_of
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.log import log
from cluster.runtime.task_group import wait_at_most
from stack.engine_api.well_known import TASK_ID_LABEL

KEEP_TIMEOUT_S: Final = 5.0
"""A removal waits at most so long for the disk."""

CHECK_INTERVAL_S: Final = 4.0
"""How often the node looks for new settings, and measures the free space."""

SETTLE_S: Final = 1.0
"""The engine usually removes a container within this time, and then its log can be compressed."""

PRUNE_INTERVAL_S: Final = 600.0
"""How often logs are checked for their age, if nothing else causes a pass."""

REST_FACTOR: Final = 20
"""After a pass the node rests so many times as long as the pruning took: there may be many logs."""

CLEANUP_TIMEOUT_S: Final = 30.0
"""Logs wait at most so long for the removal of images, as running containers need the room."""

REMOVAL_NS: Final = 60 * SECOND_NS
"""A removal that takes longer has failed, and the next pass is not hurried for its log."""


class LogKeeper:
    """The kept logs of this node."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._retention: LogRetention | None = None  # until a leader has sent the settings
        self._has_news = True  # a new log or new settings
        self._stopped = threading.Event()
        self._added = asyncio.Event()
        self._used_bytes = 0  # after the last pruning

    def follow(self, retention: LogRetention) -> None:
        """Take the cluster's settings."""
        if retention != self._retention:
            self._retention = retention
            self._has_news = True

    async def directory(self) -> LogDirectory:
        """Return the kept logs, or raise `Unavailable` if the engine has never responded."""
        executor = self._node.executor
        root = executor.engine_directory or (await self._node.engine.info())["DockerRootDir"]
        return LogDirectory(kept_logs_directory(root, executor.parts.cluster_id))

    def is_of_task(self, labels: Labels) -> bool:
        """Whether a container is that of one of the cluster's tasks, or of a step."""
        executor = self._node.executor
        task_id = labels.get(TASK_ID_LABEL)
        if task_id is None or labels.get(CLUSTER_LABEL) != executor.parts.cluster_id:
            return False
        return not any(task_id in of_feature for of_feature in executor.spared)

    def task_of(self, labels: Labels) -> Task | None:
        """Return the task of a container with its newest status, None for a leftover."""
        return self._node.agent.observed_task(owner_of(TaskId(labels[TASK_ID_LABEL])))

    def is_readable(self, record: LogRecord) -> bool:
        """Whether a kept log may be shown, which it may not while it waits to be pruned."""
        retention = self._retention
        return retention is not None and not rules.is_due(record, retention, self._node.clock.now())

    async def keep(self, container: str) -> None:
        """Keep the log of a container that is about to be removed; a failure is only logged.

        Raises:
            Unavailable: the engine cannot be reached, so the removal has to be repeated anyway.
        """
        try:
            inspected = await self._node.engine.inspect(container)
            labels = inspected["Config"].get("Labels") or {}
            if self.is_of_task(labels) and has_json_log(inspected):
                await self._keep(inspected)
        except NotFound:
            return
        except Unavailable:
            raise
        except (ClusterError, OSError) as error:  # `TimeoutError` too
            log.warning("cannot keep a log", container=container, error=repr(error))

    async def prune_now(self, retention: LogRetention) -> None:
        """Apply new settings, and return when the logs beyond them are gone.

        Raises:
            Unavailable: the engine cannot be reached, or the disk fails.
        """
        self.follow(retention)
        directory = await self.directory()
        await self._make_room(directory)
        with Unavailable.wraps("cannot remove logs", OSError):
            await asyncio.to_thread(self._prune, directory, retention)

    async def run(self) -> None:
        """Compress and prune logs until cancelled."""
        clock = self._node.clock
        earliest_s = 0.0
        latest_s = 0.0
        try:
            while True:
                await wait_at_most(CHECK_INTERVAL_S, self._added.wait())
                await asyncio.sleep(SETTLE_S)
                self._added.clear()
                if not self._node.executor.engine_directory:
                    continue
                directory = await self.directory()
                is_full = await asyncio.to_thread(self._lacks_room, directory)
                if is_full or clock.monotonic_s() >= (earliest_s if self._has_news else latest_s):
                    rest_s = await self._tidy(directory)
                    earliest_s = clock.monotonic_s() + rest_s
                    latest_s = clock.monotonic_s() + PRUNE_INTERVAL_S
        finally:
            self._stopped.set()

    async def _keep(self, inspected: Json) -> None:
        record = full_record(inspected, self.task_of(inspected["Config"]["Labels"]))
        if not record.started_at:
            return
        now = self._node.clock.now()
        if not record.ended_at:
            record = replace(record, ended_at=now, reason="it was removed while it ran")
        record = replace(record, kept_at=now)
        deleted_at = (self._retention or LogRetention()).deleted.get(record.stack, Timestamp(0))
        if record.created_at <= deleted_at:
            record = replace(record, deleted_until=deleted_at)
        directory = await self.directory()

        def add() -> None:
            # A removal may be repeated, and an earlier attempt may have deleted some files.
            earlier = directory.record(record.container_id)
            if earlier is None or earlier.started_at != record.started_at:
                directory.add(record, log_paths(inspected))

        async with asyncio.timeout(KEEP_TIMEOUT_S):
            await asyncio.to_thread(add)
        self._added.set()
        self._has_news = True

    async def _tidy(self, directory: LogDirectory) -> float:
        """Compress the new logs and prune all; return how long to rest before the next pass."""
        clock = self._node.clock
        self._has_news = False
        await self._make_room(directory)
        with log.warning_on(OSError, event="cannot compress the kept logs"):
            await asyncio.to_thread(self._compress, directory)
        began_s = clock.monotonic_s()
        with log.warning_on(OSError, event="cannot prune the kept logs"):
            await asyncio.to_thread(self._prune, directory, self._retention)
        return min(PRUNE_INTERVAL_S, (clock.monotonic_s() - began_s) * REST_FACTOR)

    async def _make_room(self, directory: LogDirectory) -> None:
        """Have the node remove unneeded images, if it would otherwise give up a log."""

        def exceeds_room() -> bool:
            return bool(rules.beyond_room(directory.stored(), directory.room_bytes()))

        with log.warning_on(OSError, event="cannot measure the kept logs"):
            if await asyncio.to_thread(exceeds_room):
                await wait_at_most(CLEANUP_TIMEOUT_S, self._node.executor.room.make_room())

    def _compress(self, directory: LogDirectory) -> None:
        """Compress the logs that the engine has released, as far as the disk has room."""
        retention = self._retention
        if retention is None:
            return
        for record in filter(self.is_readable, directory.records()):
            name = record.container_id
            if directory.is_compressed(name):
                continue
            if directory.room_bytes() < self._used_bytes:
                self._prune(directory, self._retention)
            if directory.room_bytes() < 0:
                return
            with (
                log.warning_on(OSError, event="cannot compress a log", container=name),
                contextlib.suppress(FileNotFoundError, InterruptedError),  # it is no longer wanted
            ):
                if directory.is_released(name):
                    directory.compress(record, retention.max_bytes, self._is_running)
                elif self._node.clock.now() - record.kept_at < REMOVAL_NS:
                    self._has_news = True

    def _prune(self, directory: LogDirectory, retention: LogRetention | None) -> None:
        """Remove the logs beyond the limits; without the settings only the disk counts."""
        previews = frozenset(retention.previews if retention is not None else ())
        now = self._node.clock.now()
        logs = {one.record.container_id: one for one in directory.stored()}
        directory.remove_unreadable(set(logs), now)

        def remove(chosen: list[rules.StoredLog]) -> None:
            for one in chosen:
                directory.remove(one.record.container_id)
                del logs[one.record.container_id]

        if retention is not None:
            remove([one for one in logs.values() if rules.is_due(one.record, retention, now)])
            # A log that is about to shrink must not push others out.
            final = [one for name, one in logs.items() if directory.is_compressed(name)]
            remove(rules.beyond_budget(final, retention.max_bytes, previews))
        remove(rules.beyond_room(list(logs.values()), directory.room_bytes(), previews))
        self._used_bytes = sum(one.size_bytes for one in logs.values())

    def _lacks_room(self, directory: LogDirectory) -> bool:
        """Whether the logs may exceed their room; new ones have not been measured yet."""
        if self._has_news:
            return directory.room_bytes() < self._used_bytes
        return bool(rules.excess_bytes(self._used_bytes, directory.room_bytes()))

    def _is_running(self) -> bool:
        return not self._stopped.is_set()
