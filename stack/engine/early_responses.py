"""Keeps the requests that a command has announced, and the responses that came before their use.

`stack.engine.connection.Connection.reading_ahead` announces requests. They are sent together with
the next request that needs the server, so that all cost one round trip. The command's own calls
then find their responses here.
"""

import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from itertools import takewhile
from typing import Final, NamedTuple

MAX_AGE_S: Final = 5.0
"""An older response is not used, as a build or a question to the user may have come between."""


class Request(NamedTuple):
    """A request, with its target but without the version prefix, which `is_versioned` asks for."""

    method: str
    target: str
    payload: bytes | None = None
    headers: tuple[tuple[str, str], ...] = ()
    is_versioned: bool = True
    changes_nothing: bool = True


class Answer(NamedTuple):
    """A response that has been read to its end."""

    status: int
    content_type: str
    data: bytes


class _Kept(NamedTuple):
    answer: Answer
    arrived_s: float
    changes: int  # that the command had sent by then


@dataclass
class _Changes:
    """Counts the changes that all connections of a command have sent."""

    count: int = 0


class EarlyResponses:
    """What one connection has announced and got ahead of time; it is empty outside of contexts."""

    def __init__(self, of_sibling: EarlyResponses | None = None) -> None:
        self._announced: list[Request] = []
        self._kept: dict[Request, _Kept] = {}
        self._changes: _Changes = of_sibling._changes if of_sibling else _Changes()  # noqa: SLF001
        self._depth = 0

    @contextmanager
    def announcing(self, requests: Iterable[Request]) -> Iterator[None]:
        """Announce requests. Those that no outer context has are neither sent nor served later."""
        requests = list(requests)
        own = {one for one in requests if one not in self._announced and not self._has(one)}
        self._announced += requests
        self._depth += 1
        try:
            yield
        finally:
            self._depth -= 1
            if not self._depth:
                own = {*self._announced, *self._kept}
            self._announced = [one for one in self._announced if one not in own]
            for request in own:
                self._kept.pop(request, None)

    def announce(self, reads: Iterable[Request]) -> None:
        """Announce reads for the rest of the outermost context, if one is open."""
        if self._depth:
            self._announced += reads

    def first_reads(self) -> list[Request]:
        """Return the announced reads that no announced change precedes."""
        return list(takewhile(lambda request: request.changes_nothing, self._announced))

    def take_due(self, request: Request) -> list[Request]:
        """Return what is to be sent together now that `request` is needed; it may be nothing.

        A change that was not announced goes alone, and the announced reads wait for its end.
        """
        reads = self.first_reads()
        rest = self._announced[len(reads) :]
        self._announced = [one for one in reads if not self._has(one)] + rest
        if request not in self._announced:
            return []
        due = list(dict.fromkeys(self._announced))
        self._announced = []
        return due

    def add(self, request: Request, answer: Answer) -> None:
        """Keep the response to a request; give the responses in the order of their requests."""
        if not request.changes_nothing:
            self.outdate_reads()
        self._kept[request] = _Kept(answer, time.monotonic(), self._changes.count)

    def take(self, request: Request) -> Answer | None:
        """Return the response to a request, or None if that has to be sent.

        The response to a change serves once. So does a failure of the server, which may pass.
        """
        if not self._has(request):
            return None
        answer = self._kept[request].answer
        if not request.changes_nothing or answer.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            del self._kept[request]
        return answer

    def outdate_reads(self) -> None:
        """Stop using what any connection of the command has read so far."""
        self._changes.count += 1

    def _has(self, request: Request) -> bool:
        kept = self._kept.get(request)
        if kept is None:
            return False
        if not request.changes_nothing:  # it has been carried out, however long ago
            return True
        return kept.changes == self._changes.count and time.monotonic() - kept.arrived_s < MAX_AGE_S
