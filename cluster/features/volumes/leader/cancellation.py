"""Lets a user cancel a job that replaces or moves data, until the job is decided.

The job's work gets a cancellation as an ordinary error, and so cleans up as after any failure. The
error is raised only in `cancellable` blocks and by `decide`, so it never cuts that cleaning short.
Outside a job, both do nothing.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Final

from cluster.errors import FailedPrecondition

CANCELLED: Final = "a user has cancelled it, and no data was replaced or moved"


class Cancellation:
    """Whether a job was cancelled or decided; the first of the two excludes the other."""

    def __init__(self) -> None:
        self.is_requested = False
        self.is_decided = False
        self.undo = ""  # the command that takes the decision back, if there is one
        self.blocks: list[asyncio.Timeout] = []  # the `cancellable` blocks that are running

    def request(self) -> None:
        """Cancel the job, unless it is decided."""
        if self.is_decided or self.is_requested:
            return
        self.is_requested = True
        for block in self.blocks:
            block.reschedule(asyncio.get_running_loop().time())


of_job: ContextVar[Cancellation | None] = ContextVar("of_job", default=None)


@asynccontextmanager
async def cancellable() -> AsyncIterator[None]:
    """End a slow block as soon as the job is cancelled."""
    job = _uncancelled_job()
    block = asyncio.timeout(None)
    try:
        async with block:
            job.blocks.append(block)
            yield
    except TimeoutError:
        if not block.expired():
            raise
    finally:
        job.blocks.remove(block)
    check()


def check() -> None:
    """Raise `FailedPrecondition` if the job was cancelled."""
    _uncancelled_job()


def decide(undo: str = "") -> None:
    """Pass the point after which the job cannot be cancelled, or raise if it has been."""
    job = _uncancelled_job()
    job.is_decided = True
    job.undo = undo


def _uncancelled_job() -> Cancellation:
    job = of_job.get() or Cancellation()
    if job.is_requested:
        raise FailedPrecondition(CANCELLED)
    return job
