"""Describes a path of the project that is too large for an archive, and fills its volume once.

`stack.deploy.first_fills` sends it.
"""

from __future__ import annotations

import msgspec


class FirstFill(msgspec.Struct, frozen=True, kw_only=True):
    """A volume, and the file or directory with which it begins."""

    volume: str
    path: str  # relative to the project's directory
    source: str  # absolute, on this machine
    place: str  # of a mount in the compose files, for errors
    without: tuple[str, ...] = ()  # paths below it, relative to it, with data of their own
