"""Names the six reasons why a backup is kept, for the API's ``KeptAs`` and `stack backup ls`.

`cluster.features.backups.rules.retention` says which backups get each. A reason that ends at a
known time is followed by that time.
"""

from collections.abc import Iterable
from typing import Final

NEWEST: Final = "newest"
RECENT: Final = "recent"
DAILY: Final = "daily"
VERIFIED: Final = "verified"
MANUAL: Final = "manual"
FALLBACK: Final = "fallback"
"""The backup is from before something that a user may want to undo."""

BEFORE_SHRINKING: Final = "before shrinking"
"""A fallback with data that the volume lacks. The API tells it apart for `stack node rm`, which
must not delete it, and users see it as any other fallback."""

_UNTIL: Final = " until "


def until(reason: str, time_text: str) -> str:
    """Return a reason that ends at a time."""
    return f"{reason}{_UNTIL}{time_text}"


def reasons_text(kept_as: Iterable[str]) -> str:
    """Return a backup's ``KeptAs`` as users see it: each reason once, with its end if any."""
    shown: dict[str, str] = {}
    for text in kept_as:
        reason = FALLBACK if text == BEFORE_SHRINKING else text
        word, has_end, _ = reason.partition(_UNTIL)
        if has_end or word not in shown:
            shown[word] = reason
    return ", ".join(shown.values())
