"""Structured logging to standard error: colored on a terminal, logfmt otherwise.

An event is a constant phrase, with the facts as fields: `log.info("task assigned", task=id,
node=node)`. The format is structlog's, which is not used because it takes 0.1 s to import.
"""

import datetime
import sys
import threading
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final, TextIO

LEVELS: Final[Mapping[str, int]] = {"debug": 10, "info": 20, "warning": 30, "error": 40}
"""The levels, most verbose first."""

EVENT_WIDTH = 30
_RESET = "\x1b[0m"
_BRIGHT = "\x1b[1m"
_DIM = "\x1b[2m"
_RED, _GREEN, _YELLOW, _MAGENTA, _CYAN = (f"\x1b[{number}m" for number in (31, 32, 33, 35, 36))
_LEVEL_COLOURS = {"debug": _GREEN, "info": _GREEN, "warning": _YELLOW, "error": _RED}

Sink = Callable[[str, str, Mapping[str, object]], None]
"""Receives the level, the event and its fields."""


class Log:
    """A logger; all modules share `log`.

    Attributes:
        level: events below this level are dropped.
        sink: writes the events.
    """

    def __init__(self) -> None:
        """Log all events to standard error, until `configure_logging` changes that."""
        self.level = LEVELS["debug"]
        self.sink: Sink = write_to(None)

    def debug(self, event: str, **fields: object) -> None:
        """Log an event that only helps with debugging."""
        self._emit("debug", event, fields)

    def info(self, event: str, **fields: object) -> None:
        """Log a decision, or a change that a user can see."""
        self._emit("info", event, fields)

    def warning(self, event: str, **fields: object) -> None:
        """Log a problem that resolves itself."""
        self._emit("warning", event, fields)

    @contextmanager
    def warning_on(self, *kinds: type[Exception], event: str, **fields: object) -> Iterator[None]:
        """Suppress errors of some kinds, and log them as a warning with the field `error`."""
        try:
            yield
        except kinds as error:
            self.warning(event, **fields, error=str(error))

    def error(self, event: str, **fields: object) -> None:
        """Log a problem that needs a person; `exc_info` adds an exception with its traceback."""
        error = fields.pop("exc_info", None)
        if isinstance(error, BaseException):
            fields["exception"] = "".join(traceback.format_exception(error)).removesuffix("\n")
        self._emit("error", event, fields)

    def exception(self, event: str, **fields: object) -> None:
        """Log an error with the exception that is being handled."""
        self.error(event, exc_info=sys.exception(), **fields)

    def _emit(self, level: str, event: str, fields: Mapping[str, object]) -> None:
        if LEVELS[level] >= self.level:
            self.sink(level, event, fields)


def write_to(stream: TextIO | None) -> Sink:
    """Return a sink that writes to a stream; None is the current standard error at each event."""
    lock = threading.Lock()

    def write(level: str, event: str, fields: Mapping[str, object]) -> None:
        out = stream or sys.stderr
        now = datetime.datetime.now(datetime.UTC)  # noqa: TID251 - no decision depends on it
        timestamp = now.isoformat().replace("+00:00", "Z")
        form = terminal_line if out.isatty() else logfmt_line
        line = form(timestamp, level, event, fields)
        with lock:
            out.write(line + "\n")
            out.flush()

    return write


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


log: Final = Log()


def configure_logging(level: str) -> None:
    """Log events of at least this level (one of `LEVELS`) to the current standard error."""
    log.level = LEVELS[level]
    log.sink = write_to(sys.stderr)
