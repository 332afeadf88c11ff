"""Lets a node end the steps of a transfer on one volume by itself, as when its disk fills."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from typing import NamedTuple

from cluster.errors import ClusterError
from cluster.features.volumes.steps import GroupStep, TransferStep
from cluster.model.messages.node_step import NodeStep


class Work(NamedTuple):
    """The part of a transfer that concerns one volume."""

    transfer_id: str
    volume: str


class _Running(NamedTuple):
    works: frozenset[Work]
    limit: asyncio.Timeout
    has_ended: asyncio.Event


class RunningSteps:
    """The steps of transfers that a node is carrying out."""

    def __init__(self) -> None:
        self._running: set[_Running] = set()
        self._errors: dict[Work, ClusterError] = {}

    @contextlib.asynccontextmanager
    async def including(self, step: NodeStep) -> AsyncIterator[None]:
        """Run the body as a step; it raises the error with which its work is or was ended."""
        works = frozenset(_works_of(step))
        if refusal := self._error_of(works):
            raise refusal
        running = _Running(works, asyncio.timeout(None), asyncio.Event())
        try:
            async with running.limit:
                self._running.add(running)
                yield
        except TimeoutError as error:
            if not running.limit.expired():
                raise
            raise self._error_of(works) or error from None
        finally:
            self._running.discard(running)
            running.has_ended.set()

    async def end(self, work: Work, error: ClusterError) -> None:
        """Fail the steps of some work, until it is `forgotten`; wait until they have cleaned up."""
        self._errors[work] = error
        ending = [running for running in self._running if work in running.works]
        for running in ending:
            if not running.limit.expired():
                running.limit.reschedule(0)
        for running in ending:
            await running.has_ended.wait()

    def forget(self, work: Work) -> None:
        """Accept steps of some work again."""
        self._errors.pop(work, None)

    def _error_of(self, works: frozenset[Work]) -> ClusterError | None:
        return next((self._errors[work] for work in sorted(works) if work in self._errors), None)


def _works_of(step: NodeStep) -> Iterator[Work]:
    if isinstance(step, TransferStep):
        yield Work(step.transfer_id, step.volume)
    elif isinstance(step, GroupStep):
        yield from (Work(step.transfer_id, name) for name in step.volumes)
