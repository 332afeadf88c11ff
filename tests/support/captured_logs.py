"""Captures log events in tests."""

import contextlib
from collections.abc import Iterator, Mapping
from typing import Any

from cluster.runtime.log import log


@contextlib.contextmanager
def captured_logs() -> Iterator[list[Mapping[str, Any]]]:
    """Yield a list of the events logged in the context: their fields, `event` and `level`."""
    events: list[Mapping[str, Any]] = []

    def capture(level: str, event: str, fields: Mapping[str, object]) -> None:
        events.append({**fields, "event": event, "level": level})

    before, log.sink = log.sink, capture
    try:
        yield events
    finally:
        log.sink = before
