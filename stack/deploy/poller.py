"""Polls the API until a condition holds, with a clock that tests can replace."""

import time
from collections.abc import Callable
from typing import NamedTuple

from stack.errors import EngineUnreachable, StackError, Unavailable

INTERVAL_S = 0.2


class Poller(NamedTuple):
    """A clock in seconds and a way to sleep."""

    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep

    def wait_until(
        self, is_done: Callable[[], bool], timeout_error: Callable[[], StackError], timeout_s: float
    ) -> None:
        """Poll until a condition holds; managers that restart or have no leader are waited for.

        Raises:
            StackError: the timeout has passed, or `is_done` has raised it.
        """
        started = self.now()
        while True:
            is_late = self.now() - started > timeout_s
            try:
                if is_done():
                    return
            except EngineUnreachable, Unavailable:
                if is_late:
                    raise
            if is_late:
                raise timeout_error()
            self.sleep(INTERVAL_S)
