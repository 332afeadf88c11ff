"""Names the data that was set aside, for the commands that remove volumes but keep such data.

A restore or a load *sets aside* the former data of a volume: it stays under another name.
"""

import shlex
from collections.abc import Iterable
from datetime import UTC, datetime

from stack.console.terminal import one_line, say
from stack.engine_api.spare_volumes import Listed
from stack.engine_api.well_known import ASIDE_LABEL, KEPT_UNTIL_LABEL


def former_name(volume: Listed) -> str:
    """Return the volume whose data was set aside in this one; "" for others, and old copies."""
    if volume["Use"] == "copy":
        return ""
    return str(volume.get("Labels", {}).get(ASIDE_LABEL, ""))


def note_asides(volumes: Iterable[Listed]) -> None:
    """Say on standard error which volumes were set aside and are unused, and how to remove them."""
    asides = [volume for volume in volumes if former_name(volume) and not volume["Services"]]
    if not asides:
        return
    command = shlex.join(["stack", "volume", "rm", *sorted({aside["Name"] for aside in asides})])
    way_out = f"run '{command}'"
    if any(aside.get("IsProtected") for aside in asides):
        way_out = f"ask an administrator to {way_out}"
    if any(aside["NodeState"] != "ready" for aside in asides):
        way_out += " when its nodes are ready"
    listed = ", ".join(map(_place_and_end, asides))
    say(one_line(f"note: data that was set aside stays: {listed}"), err=True)
    say(one_line(f"To remove it, {way_out}."), err=True)


def _place_and_end(aside: Listed) -> str:
    place = f"{aside['Name']} on {aside['Node']}"
    try:
        end = datetime.fromtimestamp(int(aside["Labels"][KEPT_UNTIL_LABEL]), UTC)
    except KeyError, ValueError, OverflowError, OSError:  # a lost node's data is kept for good
        return place
    return f"{place} until {end:%Y-%m-%d %H:%M} UTC"
