"""Says why a Redis has not written its keys to its volume before a backup or a `stack volume save`.

A node answers with one of these words and never with a text, which could quote a password.
`cluster.features.volumes.node.redis_saves` chooses the word, and the volume's home stores it.
"""

from collections.abc import Mapping
from typing import Final, Literal

Unsaved = Literal[
    "turned off", "locked", "unreachable", "slow", "memory", "disk", "failed", "dragonfly"
]

NOT_ASKED: Final = "not asked"
"""The leader's own word, for a node that has given no answer."""

TURNED_OFF: Final = "turned off"
"""The one reason that the owner of the server has chosen."""

_USE_LOG: Final = 'turn appendonly on, as "Redis" in docs/reference/databases.md shows'

_REASONS: Final[Mapping[str, str]] = {
    TURNED_OFF: 'it has `save ""`: remove that, or give the volume of a cache `backups: 0`',
    "locked": "none of the container's passwords lets the node ask it to save: set REDISCLI_AUTH"
    f" in its environment, or {_USE_LOG}",
    "unreachable": "it answers on no port without TLS and on no socket: give it a `unixsocket`, or"
    f" {_USE_LOG}",
    "slow": f"it has not answered or saved in time: {_USE_LOG}",
    "memory": "a save could run out of memory: give it room for twice the memory that it uses, or"
    f" {_USE_LOG}",
    "disk": "its disk has no room for a save: free disk space",
    "failed": "it cannot save: see its log, and check that it may write to its directory and that"
    " SAVE and BGSAVE are allowed",
    "dragonfly": "Dragonfly saves only when it stops: give it `--snapshot_cron` and `--dbfilename`",
    NOT_ASKED: "its node could not ask it to save: if that runs an older release, upgrade it",
}


def unsaved_text(reason: str) -> str:
    """Return the problem with its remedy; a node of a newer release may know further reasons."""
    why = _REASONS.get(reason, f"it has not saved: {_USE_LOG}")
    return f"the newest keys of Redis are only in its memory, as {why}"
