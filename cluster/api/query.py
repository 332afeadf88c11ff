"""Reads the parameters in a request's query; invalid ones raise `InvalidArgument`."""

from collections.abc import Mapping
from typing import Final

from cluster.errors import InvalidArgument
from cluster.model.units import Timestamp

_LARGEST_NUMBER: Final = 10**15 - 1  # unless the caller names a limit
_NANOSECOND_DIGITS: Final = 9

_LENIENT_FALSE = frozenset({"", "0", "no", "false", "none"})
_STRICT_TRUE = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_STRICT_FALSE = frozenset({"0", "f", "F", "FALSE", "false", "False"})
_MOST_DIGITS = 20  # of a number of 64 bits


def lenient_flag(query: Mapping[str, str], name: str) -> bool:
    """Read a flag as the engine reads ``force``: all but a few values mean true."""
    return query.get(name, "").strip().lower() not in _LENIENT_FALSE


def strict_flag(query: Mapping[str, str], name: str) -> bool:
    """Read a flag as the engine reads ``status``."""
    text = query.get(name, "")
    if not text or text in _STRICT_FALSE:
        return False
    if text in _STRICT_TRUE:
        return True
    raise InvalidArgument(f"invalid value for {name}: {text}: expected true or false")


def wants_rollback(query: Mapping[str, str]) -> bool:
    """Read whether an update of a service restores its previous spec.

    Clients since 29.0 always send the parameter, ``none`` for an ordinary update.
    """
    text = query.get("rollback", "")
    if text not in {"", "none", "previous"}:
        raise InvalidArgument(f"unrecognized rollback option {text}; expected none or previous")
    return text == "previous"


def object_version(query: Mapping[str, str], kind: str) -> int:
    """Read the version of the object that the client has read last."""
    text = query.get("version", "")
    if not (text.isascii() and text.isdigit() and len(text) <= _MOST_DIGITS):
        raise InvalidArgument(
            f"invalid {kind} version '{text}': expected the Version.Index that was read last"
        )
    return int(text)


def read_number(
    name: str, text: str, expected: str, *, low: int = 0, high: int = _LARGEST_NUMBER
) -> int:
    """Read a whole number; `expected` says in an error what is allowed."""
    if text.isascii() and text.isdigit() and len(text) <= _MOST_DIGITS and low <= int(text) <= high:
        return int(text)
    raise InvalidArgument(f"invalid {name} {text!r}: expected {expected}")


def read_timestamp(name: str, text: str | None) -> Timestamp | None:
    """Read a timestamp in seconds since 1970, with an optional fraction; None if it is missing."""
    if not text:
        return None
    seconds, _, fraction = text.partition(".")
    digits = seconds + fraction[:_NANOSECOND_DIGITS].ljust(_NANOSECOND_DIGITS, "0")
    if not (digits.isascii() and digits.isdigit() and len(seconds) <= _MOST_DIGITS):
        raise InvalidArgument(f"invalid {name} {text!r}: expected seconds since 1970")
    return Timestamp(int(digits))
