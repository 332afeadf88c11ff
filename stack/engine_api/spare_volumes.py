"""Decides which volumes a prune may remove, that is, without a user naming them.

It reads the list of ``GET /stackyard/volumes``. The client chooses with it, and the leader checks
each removal again, as data may have moved while the user was asked.

An old copy (``Use`` is "copy") is what a move of a volume leaves on the former node, where it
gets another name. The home is the node with the current data. Only old copies and scratch volumes
are *spare*: any other volume may be the only data of a removed service, or of a project that the
cluster does not know.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from stack.engine_api.well_known import SCRATCH, VOLUME_LABEL

Listed = Mapping[str, Any]


def spare_volumes(volumes: Sequence[Listed]) -> Iterator[tuple[Listed, str]]:
    """Yield old copies and unused scratch volumes, each with a reason to keep it, or ""."""
    homes = {
        entry["Name"]: entry for entry in volumes if entry["Use"] == "data" or entry.get("IsHome")
    }
    for volume in volumes:
        if volume["Use"] == "copy" or _is_unused_scratch(volume):
            yield volume, _reason_to_keep(volume, homes.get(original_name(volume)))


def original_name(volume: Listed) -> str:
    """Return the name of a volume, or for an old copy that of the volume which has moved."""
    return str(volume.get("CopyOf", volume["Name"]))


def _is_unused_scratch(volume: Listed) -> bool:
    is_scratch = volume.get("Labels", {}).get(VOLUME_LABEL) == SCRATCH
    return is_scratch and not (volume["Services"] or volume.get("Aside"))


def _reason_to_keep(volume: Listed, home: Listed | None) -> str:
    """Return why a spare volume must stay; `home` is the entry with the data of that name."""
    if volume.get("IsInDoubt") or (home and home.get("IsInDoubt")):
        return "since the cluster was restored, it may be the newest data"
    if volume["Use"] == "copy":
        return "" if home and _is_reachable(home) else "the data itself is out of reach"
    if stacks := volume.get("RestorableBy"):
        return f"'stack rollback' of {', '.join(stacks)} would use it again"
    if home:  # a volume keeps its label when the file no longer calls it scratch
        return "it may be the only data of a removed service"
    return ""


def _is_reachable(home: Listed) -> bool:
    return home.get("NodeState") == "ready" and not (home.get("IsMissing") or home.get("Hold"))
