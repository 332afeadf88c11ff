"""The daemons' logger of `logging`, and its formatter: colored on a terminal, logfmt otherwise.

An event is a constant phrase, with the facts as fields: `log.info("task assigned", task=id,
node=node)`. The lines go to standard error.

structlog would take 85 ms to import, whereas asyncio loads `logging` anyway. The records of
libraries do not pass through the formatter, and `--log-level debug` does not turn them on.
"""

import datetime
import logging
import sys
from collections.abc import Iterator, Mapping, MutableMapping
from contextlib import contextmanager
from typing import Any, Final, TextIO, override

LEVELS: Final = ("debug", "info", "warning", "error")
"""The levels, most verbose first."""

EVENT_WIDTH = 30
_RESET = "\x1b[0m"
_BRIGHT = "\x1b[1m"
_DIM = "\x1b[2m"
_RED, _GREEN, _YELLOW, _MAGENTA, _CYAN = (f"\x1b[{number}m" for number in (31, 32, 33, 35, 36))
_LEVEL_COLOURS = {"debug": _GREEN, "info": _GREEN, "warning": _YELLOW, "error": _RED}


class Log(logging.LoggerAdapter[logging.Logger]):
    """Puts the keyword arguments of a call, except `exc_info`, into the record's `fields`."""

    @override
    def process(self, msg: str, kwargs: MutableMapping[str, Any]) -> tuple[str, dict[str, Any]]:
        return msg, {"exc_info": kwargs.pop("exc_info", None), "extra": {"fields": kwargs}}

    @contextmanager
    def warning_on(self, *kinds: type[Exception], event: str, **fields: Any) -> Iterator[None]:
        """Suppress errors of some kinds, and log them as a warning with the field `error`."""
        try:
            yield
        except kinds as error:
            self.warning(event, **fields, error=str(error))


class EventFormatter(logging.Formatter):
    """Makes the line of a record of `Log`; a traceback becomes the field `exception`."""

    @override
    def format(self, record: logging.LogRecord) -> str:
        fields = dict(vars(record)["fields"])
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        created = datetime.datetime.fromtimestamp(record.created, datetime.UTC)
        timestamp = created.isoformat().replace("+00:00", "Z")
        form = terminal_line if sys.stderr.isatty() else logfmt_line
        return form(timestamp, record.levelname.lower(), record.getMessage(), fields)


def logfmt_line(timestamp: str, level: str, event: str, fields: Mapping[str, object]) -> str:
    """Return an event in logfmt."""
    pairs = {"timestamp": timestamp, "level": level, "event": event, **fields}
    return " ".join(_logfmt(key, value) for key, value in pairs.items())


def _logfmt(key: str, value: object) -> str:
    if value is True:
        return key
    if value is None:
        text = ""
    elif value is False:
        text = "false"
    else:
        text = str(value)
    is_quoted = any(letter in text for letter in ' ="')
    if is_quoted:
        text = text.replace("\\", "\\\\")
    text = text.replace('"', '\\"')
    if not text.isprintable():  # such as line breaks, and what terminals obey
        text = "".join(one if one.isprintable() else repr(one)[1:-1] for one in text)
    return f'{key}="{text}"' if is_quoted else f"{key}={text}"


def terminal_line(timestamp: str, level: str, event: str, fields: Mapping[str, object]) -> str:
    """Return an event in colors, with sorted fields and a traceback on separate lines."""
    parts = [
        f"{_DIM}{timestamp}{_RESET}",
        f"[{_LEVEL_COLOURS[level]}{_BRIGHT}{level:<9}{_RESET}]",
        f"{_BRIGHT}{event:<{EVENT_WIDTH}}{_RESET}",
        *(
            f"{_CYAN}{key}{_RESET}={_MAGENTA}{_readable(fields[key])}{_RESET}"
            for key in sorted(fields)
            if key != "exception"
        ),
    ]
    trace = f"\n{fields['exception']}" if "exception" in fields else ""
    return " ".join(parts) + trace


def _readable(value: object) -> str:
    is_plain = isinstance(value, str) and value.isprintable() and not set(value) & set(" =\"'")
    return str(value) if is_plain else repr(value)


class _StandardErrorHandler(logging.StreamHandler[TextIO]):
    """Follows `sys.stderr` when that is redirected after this module was imported."""

    @override
    def emit(self, record: logging.LogRecord) -> None:
        self.stream = sys.stderr
        super().emit(record)


_handler: Final = _StandardErrorHandler()
_handler.setFormatter(EventFormatter())

# Not the root logger, as libraries log whole requests with their credentials at the level debug.
log: Final = Log(logging.getLogger("stackyard"))
log.logger.addHandler(_handler)
log.logger.propagate = False
log.setLevel(logging.DEBUG)  # until a daemon has read its options
