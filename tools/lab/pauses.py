"""Lets `docker exec` wait for a container that a backup has paused, as `stack exec` does."""

import time
from collections.abc import Callable
from typing import Final

from tools.lab.cluster import LIMIT_S
from tools.lab.host import LabError

_POLL_S: Final = 1


def retry_while_paused(execute: Callable[[], str], limit_s: float = LIMIT_S) -> str:
    """Return the output of a `docker exec`, which is repeated while its container is paused.

    Docker refuses before the command starts, so no write happens twice. Other errors are raised.
    """
    deadline_s = time.monotonic() + limit_s
    while True:
        try:
            return execute()
        except LabError as error:
            if "paused" not in str(error) or time.monotonic() > deadline_s:
                raise
        time.sleep(_POLL_S)
