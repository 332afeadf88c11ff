"""Tells which volumes may be removed although no user has named them.

It reads the list of ``GET /stackyard/volumes``. The client chooses with it, and the leader checks
each removal again, as data may have moved while the user was asked.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from stack.engine_api.well_known import NAMESPACE_LABEL, SCRATCH, VOLUME_LABEL

Listed = Mapping[str, Any]


def unused_volumes(volumes: Sequence[Listed]) -> Iterator[tuple[Listed, str]]:
    """Yield old copies, and volumes of no service, each with why it must stay; "" if it may go."""
    homes = {one["Name"]: one for one in volumes if one["Use"] == "data" or one.get("IsHome")}
    nodes_with = Counter(one["Name"] for one in volumes)
    for one in volumes:
        home = homes.get(one["Name"])
        if one["Use"] != "copy" and (one["Services"] or one.get("Aside")):
            continue
        if one.get("IsInDoubt"):
            yield one, "since the cluster was restored, it may be the newest data"
        elif one["Use"] == "copy":
            yield one, "" if home and _is_there(home) else "the data itself is out of reach"
        elif stacks := one.get("RestorableBy"):
            yield one, f"'stack rollback' of {', '.join(stacks)} would use it again"
        elif home or (nodes_with[one["Name"]] == 1 and _is_data_of_stack(one)):
            yield one, "it may be the only data of a removed service"
        else:
            yield one, ""


def _is_there(home: Listed) -> bool:
    return home.get("NodeState") == "ready" and not (home.get("IsMissing") or home.get("Hold"))


def _is_data_of_stack(one: Listed) -> bool:
    """Whether a stack has made a volume for its data; a restored cluster may not know the stack."""
    labels = one.get("Labels", {})
    is_local = one.get("Driver") == "local"
    is_own = is_local and not one.get("Options", {}).get("device")
    return is_own and NAMESPACE_LABEL in labels and labels.get(VOLUME_LABEL) != SCRATCH
