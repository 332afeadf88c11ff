"""Compares releases of Stackyard, and words the one refusal of a program that is too old.

Clients, managers and nodes work with the release before their own. `cluster.store.reached_release`
says which release a cluster can count on.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

OLDEST_RELEASE: Final = "0.7.0"
"""The oldest release that this one works with: its predecessor. Stored data has no such limit."""

RELEASE_HEADER: Final = "X-Stackyard-Release"
"""On the responses of stackd: its version. Release 0.7.0 names it only in ``GET /version``."""

CLIENT_PRODUCT: Final = "stackyard/"
"""In the header User-Agent, before the client's version. The client of 0.7.0 sends no version."""

BY_WAY_OF_OLDEST: Final = (
    f"install the client of {OLDEST_RELEASE}, run 'stack cluster upgrade' and 'stack proxy up' with"
    " it, and repeat this"
)

_STAGES: Final = {"dev": -4, "a": -3, "b": -2, "rc": -1}
"""The ranks of versions before a release, which has the rank 0."""

_MAX_SHOWN: Final = 60
"""Other programs report the versions, so a message repeats no more characters than these."""


def rank(version: str) -> list[int]:
    """Return a key that sorts versions: 0.8.0.dev7 has [0, 8, 0, -4, 7, 0], 0.8.0 [0, 8, 0, 0]."""
    public = version.partition("+")[0]
    words = re.findall(r"\d{1,12}|dev|a|b|rc", public, re.ASCII)
    return [*(_STAGES[word] if word in _STAGES else int(word) for word in words), 0]


def is_older(version: str, other: str) -> bool:
    """Return whether a version precedes another, as 0.8.0.dev7+g6ad1bf7 does 0.8.0."""
    return rank(version) < rank(other)


def release_of(version: str) -> str:
    """Return the release that a version is or leads up to, such as 0.8.0 for 0.8.0.dev7."""
    found = re.match(r"\d{1,12}\.\d{1,12}\.\d{1,12}", version, re.ASCII)
    return found[0] if found else ""


def is_too_old(version: str) -> bool:
    """Return whether this release refuses a program of that version; "" is older than any."""
    return is_older(version, OLDEST_RELEASE)


def too_old(who: str, version: str, way: str, needed: str = OLDEST_RELEASE) -> str:
    """Return the refusal of a program that is older than `needed`, with the way forward."""
    shown = version[:_MAX_SHOWN] if version and version.isprintable() else "an early release"
    return f"{who} has {shown}, but {needed} or newer is needed: {way}"


def upgrade_refusal(nodes: Iterable[Mapping[str, Any]]) -> str:
    """Return why these nodes of the API cannot be upgraded one by one, "" if they can.

    A worker that is down is no obstacle, as the managers refuse it until it is upgraded. A manager
    that is down is one, because it could return and lead.
    """
    for node in nodes:
        description = node.get("Description") or {}
        version = description.get("StackdVersion", "")
        is_down = node["Status"]["State"] == "down"
        if not description or not is_too_old(version):
            continue
        name = description.get("Hostname") or node["ID"]
        if not is_down:
            return too_old(name, version, BY_WAY_OF_OLDEST)
        if node.get("ManagerStatus"):
            return too_old(name, version, f"demote this manager, or {BY_WAY_OF_OLDEST}")
    return ""
