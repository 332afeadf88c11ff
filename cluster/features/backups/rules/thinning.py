"""Chooses the moments of which backups are kept: the one rule for nodes and the destination.

A *schedule* such as ``{"last": 3, "daily": 7}`` keeps the three newest moments, and one of each of
the last seven days (UTC) that have any. So neither an outage nor a wrong clock removes everything.
`retention`, `extras` and `offsite_retention` have the schedules.
"""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Final

from cluster.model.units import SECOND_NS

RECENT_NS: Final = 600 * SECOND_NS
HOUR_NS: Final = 3600 * SECOND_NS
DAY_NS: Final = 24 * HOUR_NS

_PERIOD_OF: Final[Mapping[str, Callable[[int], object]]] = {
    "last": lambda at: at,
    "recent": lambda at: at // RECENT_NS,
    "hourly": lambda at: at // HOUR_NS,
    "daily": lambda at: at // DAY_NS,
    "weekly": lambda at: f"{_date(at):%G-%V}",
    "monthly": lambda at: f"{_date(at):%Y-%m}",
    "yearly": lambda at: _date(at).year,
}


def thin_out(volumes_at: Mapping[int, int], schedule: Mapping[str, int]) -> dict[str, list[int]]:
    """Return the moments that each rule of a schedule keeps, the newest first.

    `volumes_at` says for each moment how many volumes have a backup of it. A period keeps the last
    of its moments with the most volumes, so a run in which one has failed displaces no whole run.
    """
    best_last = sorted(volumes_at, key=lambda at: (volumes_at[at], at))
    kept = {}
    for rule, count in schedule.items():
        best = {_PERIOD_OF[rule](at): at for at in best_last}
        kept[rule] = sorted(best.values(), reverse=True)[:count]
    return kept


def _date(at: int) -> datetime:
    return datetime.fromtimestamp(at // SECOND_NS, UTC)
