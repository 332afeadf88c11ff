"""Captures log events in tests."""

import contextlib
import logging
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from cluster.runtime.log import log

type Event = Mapping[str, Any]
"""The fields of an event, with `event`, `level` and, if it has a traceback, `exception`."""


@contextlib.contextmanager
def captured_logs() -> Iterator[list[Event]]:
    """Yield a list of the events logged in the context."""
    events: list[Event] = []
    with diverted_logs(events.append):
        yield events


@contextlib.contextmanager
def diverted_logs(receive: Callable[[Event], None], level: int = logging.DEBUG) -> Iterator[None]:
    """Give the events from a level on to `receive`, and print none."""

    class Receiver(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            event = {**record.fields, "event": record.msg, "level": record.levelname.lower()}
            if record.exc_info:
                event["exception"] = logging.Formatter().formatException(record.exc_info)
            receive(event)

    with contextlib.ExitStack() as stack:
        stack.callback(setattr, log.logger, "handlers", log.logger.handlers)
        stack.callback(log.setLevel, log.logger.level)
        log.logger.handlers = [Receiver()]
        log.setLevel(level)
        yield
