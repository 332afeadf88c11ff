"""Defines how a node adds warnings to the message of a task's status, and how they are read."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

_MARK: Final = "; warning: "


def with_warnings(message: str, warnings: Iterable[str]) -> str:
    """Return a message with these warnings in place of those that it has."""
    return _MARK.join((message.partition(_MARK)[0], *warnings))


def warnings_in(message: str) -> list[str]:
    """Return the warnings in a message."""
    return message.split(_MARK)[1:]
