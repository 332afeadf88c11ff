"""Polls the API until a condition holds, with a clock that tests can replace."""

import time
from collections.abc import Callable
from typing import NamedTuple

from stack.errors import EngineUnreachable, StackError, Unavailable

INTERVAL_S = 0.2


class Poller(NamedTuple):
    """A clock in seconds, and a way to sleep.

    A command that waits for a stream calls `tick` in place of sleeping. That keeps its output up
    to date, and sends no request.
    """

    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    tick: Callable[[], None] = lambda: None

    def wait_until(
        self,
        is_done: Callable[[], bool],
        timeout_error: Callable[[], StackError],
        timeout_s: float,
        *,
        is_stream: bool = False,
    ) -> None:
        """Poll until a condition holds; managers that restart or have no leader are waited for.

        With `is_stream`, `is_done` itself waits for a while, and that counts as the pause.

        Raises:
            StackError: the timeout has passed, or `is_done` has raised it.
        """
        started = self.now()
        while True:
            asked_at_s = self.now()
            is_late = asked_at_s - started > timeout_s
            try:
                if is_done():
                    return
            except EngineUnreachable, Unavailable:
                if is_late:
                    raise
            if is_late:
                raise timeout_error()
            if is_stream:
                self.pause_since(asked_at_s)
            else:
                self.sleep(INTERVAL_S)

    def pause_since(self, asked_at_s: float) -> None:
        """Sleep for the rest of the interval after a request, if it has left any."""
        self.sleep(max(0.0, INTERVAL_S - (self.now() - asked_at_s)))
