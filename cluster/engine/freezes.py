"""Knows which containers `freeze_guard` has frozen, and when, as the engine does not.

The runtime starts no command in a frozen container, so commands wait here. The executor asks here
whether a freeze explains a failed health check or a port that accepts nothing. The API, the
executor and the volumes each have their own connection to the engine, but share `freezes`.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Collection, Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

from cluster.engine.client import EngineClient
from cluster.engine.freeze_guard import thaw_recorded
from cluster.errors import RUN_AGAIN, ContainerPaused
from stack.engine_api.docker_phrases import CONTAINER_IS_PAUSED

POLL_S: Final = 0.02

MAX_CLIENT_WAIT_S: Final = 20.0
"""A client gets a refusal before it gives up on the response; ``stack exec`` then asks again."""

_MAX_START_S: Final = 10.0
"""A command that has not started after this time holds up no freeze."""

_KEPT_S: Final = 24 * 3600
_MAX_KEPT_SPANS: Final = 64
"""These reach further back than the five health checks that the engine remembers."""

_RECORD_PREFIX: Final = "frozen-"


class Span(NamedTuple):
    """The Unix times of a freeze; one that lasts has an infinite end."""

    began_s: float
    ended_s: float


class Freezes:
    """The freezes of this process."""

    def __init__(self) -> None:
        self._directory: Path | None = None
        self._reserved: set[str] = set()
        self._spans: dict[str, list[Span]] = {}
        self._admitted_s: dict[str, float] = {}  # monotonic, by the ID of a command

    def recover(self, run_directory: Path) -> None:
        """Thaw what an earlier process and its guards have left frozen; this needs no engine.

        The records are in `run_directory`, which a full disk does not affect and a reboot empties.
        """
        self._directory = run_directory
        for record in run_directory.glob(f"{_RECORD_PREFIX}*"):
            with contextlib.suppress(FileNotFoundError):  # its guard has just ended
                began_s = record.stat().st_mtime
                for container_id in thaw_recorded(str(record)):
                    self._spans[container_id] = [Span(began_s, engine_time_s())]

    def is_reserved(self, container_id: str) -> bool:
        """Whether a container is frozen, or is about to be."""
        return container_id in self._reserved

    @contextlib.contextmanager
    def reserving(self, ids: Collection[str]) -> Iterator[None]:
        """Keep new commands out of containers, none of which `is_reserved` yet."""
        self._reserved.update(ids)
        try:
            yield
        finally:
            self._reserved.difference_update(ids)

    @contextlib.contextmanager
    def recording(self, ids: Collection[str]) -> Iterator[str]:
        """Yield the path of a guard's record, and finally thaw what that guard has left frozen."""
        assert self._directory is not None, "`recover` comes first"
        self._directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        record = str(self._directory / f"{_RECORD_PREFIX}{time.monotonic_ns()}")
        began_s = engine_time_s()
        oldest_s = began_s - _KEPT_S
        self._spans = {
            key: kept for key, kept in self._spans.items() if kept[-1].ended_s > oldest_s
        }
        for container_id in ids:
            spans = [*self.spans(container_id), Span(began_s, math.inf)]
            self._spans[container_id] = spans[-_MAX_KEPT_SPANS:]
        try:
            yield record
        finally:
            for container_id in ids:
                self._spans[container_id][-1] = Span(began_s, engine_time_s())
            thaw_recorded(record)

    def spans(self, container_id: str) -> tuple[Span, ...]:
        """Return the latest freezes of a container."""
        return tuple(self._spans.get(container_id, ()))

    def frozen_s(self, container_id: str, since_s: float, until_s: float) -> float:
        """Return for how long a container was frozen between two Unix times."""
        return sum(
            max(0, min(span.ended_s, until_s) - max(span.began_s, since_s))
            for span in self.spans(container_id)
        )

    async def admit_command(
        self, client: EngineClient, exec_id: str, limit_s: float | None = MAX_CLIENT_WAIT_S
    ) -> None:
        """Wait until a command can start; the next freeze then waits for that start.

        Raises:
            ContainerPaused: its container is still frozen after `limit_s`.
        """
        try:
            async with asyncio.timeout(limit_s):
                container_id = await _container_of(client, exec_id) if self._reserved else ""
                while self.is_reserved(container_id):  # noqa: ASYNC110 - this object has no loop
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            text = f"the container {CONTAINER_IS_PAUSED} for a backup or volume transfer"
            raise ContainerPaused(text, RUN_AGAIN) from None
        admitted = self._admitted_s.items()
        self._admitted_s = {key: at_s for key, at_s in admitted if self.may_be_starting(key)}
        self._admitted_s[exec_id] = time.monotonic()

    def may_be_starting(self, exec_id: str) -> bool:
        """Whether a command was admitted a moment ago."""
        return time.monotonic() - self._admitted_s.get(exec_id, -math.inf) < _MAX_START_S


freezes: Final = Freezes()


def engine_time_s() -> float:
    """Return the time by which the engine dates its events and health checks."""
    return time.time()  # noqa: TID251 - the engine does not use the cluster's clock


async def _container_of(client: EngineClient, exec_id: str) -> str:
    """Return the ID of a command's container, "" if there is no such command."""
    response = await client.request("GET", f"/exec/{quote(exec_id, safe='')}/json")
    return str(response.json()["ContainerID"]) if response.status == HTTPStatus.OK else ""
