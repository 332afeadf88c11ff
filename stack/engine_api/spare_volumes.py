"""Decides which volumes a prune may remove, that is, without a user naming them.

It reads the list of ``GET /stackyard/volumes``. The client chooses with it, and the leader checks
each removal again, as data may have moved while the user was asked.

An old copy (``Use`` is "copy") is what a move of a volume leaves on the former node. The home is
the node with the current data.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from stack.engine_api.well_known import NAMESPACE_LABEL, SCRATCH, VOLUME_LABEL

Listed = Mapping[str, Any]


def unused_volumes(volumes: Sequence[Listed]) -> Iterator[tuple[Listed, str]]:
    """Yield old copies and volumes of no service, each with a reason to keep it, or ""."""
    homes = {
        entry["Name"]: entry for entry in volumes if entry["Use"] == "data" or entry.get("IsHome")
    }
    node_counts = Counter(entry["Name"] for entry in volumes)
    for volume in volumes:
        name = volume["Name"]
        is_used = volume["Use"] != "copy" and (volume["Services"] or volume.get("Aside"))
        if not is_used:
            yield volume, _reason_to_keep(volume, homes.get(name), node_counts[name])


def _reason_to_keep(volume: Listed, home: Listed | None, node_count: int) -> str:
    """Return why an unused volume must stay; `home` is the entry with the data of that name."""
    if volume.get("IsInDoubt"):
        return "since the cluster was restored, it may be the newest data"
    if volume["Use"] == "copy":
        return "" if home and _is_reachable(home) else "the data itself is out of reach"
    if stacks := volume.get("RestorableBy"):
        return f"'stack rollback' of {', '.join(stacks)} would use it again"
    if home or (node_count == 1 and _is_data_of_stack(volume)):
        return "it may be the only data of a removed service"
    return ""


def _is_reachable(home: Listed) -> bool:
    return home.get("NodeState") == "ready" and not (home.get("IsMissing") or home.get("Hold"))


def _is_data_of_stack(volume: Listed) -> bool:
    """Whether a stack has made a volume for its data; a restored cluster may not know the stack."""
    labels = volume.get("Labels", {})
    is_local = volume.get("Driver") == "local"
    is_own = is_local and not volume.get("Options", {}).get("device")
    return is_own and NAMESPACE_LABEL in labels and labels.get(VOLUME_LABEL) != SCRATCH
