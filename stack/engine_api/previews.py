"""Defines what clients and managers agree on about previews: stacks that go away by themselves."""

from typing import Final

PREVIEW_LABEL: Final = "com.stackyard.preview"
"""The leader adds this to the service's labels in each task of a preview that it sends."""

LONGEST_LIFETIME_S: Final = 90 * 24 * 3600
"""A preview that nobody deploys goes away after this time at the latest."""

PREVIEWS_ONLY: Final = "previews-only"
"""Is among the permissions of a token for previews, although it restricts."""

DATA_FROM: Final = "data-from="
"""Begins a token's permission to fill previews from the backups of the stack that follows."""

_UNITS_S: Final = {"d": 86_400, "h": 3600, "m": 60, "s": 1}


def lifetime_text(seconds: int) -> str:
    """Return a time as ``--expires`` takes it, in the largest unit that fits: "36h"."""
    unit = next(unit for unit, unit_s in _UNITS_S.items() if seconds % unit_s == 0)
    return f"{seconds // _UNITS_S[unit]}{unit}"
