"""Gives containers another time to stop while one command runs, as ``-t`` asks.

The managers keep that time with the tasks, and only for a minute. So a thread renews it, and the
end of the command withdraws it from the tasks that keep running.
"""

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.stop_timeouts import LIFETIME_S
from stack.errors import StackError

_PATH: Final = "/stackyard/tasks/stop-timeout"

_RENEWAL_S: Final = LIFETIME_S / 4
"""Some renewals may fail, as during an election, before the time is lost."""


@contextmanager
def stopping_within(
    client: EngineClient, services: Iterable[Service], seconds: int | None
) -> Iterator[None]:
    """Give the services' containers so many seconds if they are stopped in this context.

    With None they keep their stop grace period.
    """
    ids = [one["ID"] for one in services]
    if seconds is None or not ids:
        yield
        return
    request = {"Services": ids, "Seconds": seconds}
    client.request("POST", _PATH, None, request)
    is_over = threading.Event()
    renewing = threading.Thread(target=_renew, args=(client.another, request, is_over), daemon=True)
    renewing.start()
    try:
        yield
    finally:
        is_over.set()
        renewing.join()
        with suppress(StackError), client.another() as fresh:  # else the time runs out
            fresh.request("POST", _PATH, None, {"Services": ids})


def _renew(connect: Callable[[], EngineClient], request: Json, is_over: threading.Event) -> None:
    while not is_over.wait(_RENEWAL_S):
        with suppress(StackError), connect() as client:
            client.request("POST", _PATH, None, request)
