"""Keeps the responses to requests that were sent before the command needed them.

`stack.engine.connection.Connection.reading_ahead` sends such requests together, so that they cost
one round trip. The command's own calls then find their responses here.
"""

import time
from http import HTTPStatus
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


class EarlyResponses:
    """The responses that the connections of one command to one server have got ahead of time."""

    def __init__(self) -> None:
        self._answers: dict[Request, tuple[Answer, float]] = {}

    def add(self, request: Request, answer: Answer) -> None:
        """Keep the response to a request; give the responses in the order of their requests."""
        if not request.changes_nothing:
            self.drop_reads()
        self._answers[request] = (answer, time.monotonic())

    def has(self, request: Request) -> bool:
        """Whether `take` would return a response."""
        kept = self._answers.get(request)
        return kept is not None and time.monotonic() - kept[1] < MAX_AGE_S

    def take(self, request: Request) -> Answer | None:
        """Return the response to a request, or None if that has to be sent.

        The response to a change serves once. So does a failure of the server, which may pass.
        """
        kept = self._answers.get(request)
        if kept is None or not self.has(request):
            return None
        answer, _ = kept
        if not request.changes_nothing or answer.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            self._answers.pop(request, None)
        return answer

    def drop_reads(self) -> None:
        """Forget what was read, as a change may have outdated it."""
        for request in list(self._answers):
            if request.changes_nothing:
                self._answers.pop(request, None)

    def drop_all(self) -> None:
        """Forget all responses."""
        self._answers.clear()
