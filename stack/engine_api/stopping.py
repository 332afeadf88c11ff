"""Changes the spec of a service, in place, so that it stops, starts or restarts.

A stopped service has no replicas, and a label keeps their former number. A stopped global service
has a constraint that no node meets. A deployment replaces both with what the file says.
"""

from typing import Any

from stack.engine_api.well_known import INTERIM_STOP_LABEL, STOPPED_CONSTRAINT, STOPPED_LABEL

_COUNTS = {"Replicated": "Replicas", "ReplicatedJob": "TotalCompletions"}
_CRONJOB = "swarm.cronjob.enable"  # such a job runs even without replicas


def stop_spec(spec: dict[str, Any]) -> None:
    """Take all tasks from a service; one that is stopped stays as it is."""
    ((mode, counts),) = spec["Mode"].items()
    labels = spec.setdefault("Labels", {})
    labels.pop(INTERIM_STOP_LABEL, None)
    if labels.get(_CRONJOB, "").lower() in ("1", "t", "true"):
        labels[_CRONJOB] = "stopped"
    if mode not in _COUNTS:
        constraints = spec["TaskTemplate"].setdefault("Placement", {}).setdefault("Constraints", [])
        if STOPPED_CONSTRAINT not in constraints:
            constraints.append(STOPPED_CONSTRAINT)
    elif number := counts.get(_COUNTS[mode], 1):
        labels[STOPPED_LABEL] = str(number)
        counts[_COUNTS[mode]] = 0


def interim_stop_spec(spec: dict[str, Any]) -> None:
    """Stop a service as a step of a command that starts it again; the user's own stop stays."""
    if is_stopped(spec):
        return
    stop_spec(spec)
    if is_stopped(spec):  # a service without replicas has nothing to stop
        spec["Labels"][INTERIM_STOP_LABEL] = "true"


def start_spec(spec: dict[str, Any]) -> None:
    """Undo `stop_spec`; a service that was scaled since keeps its number."""
    ((mode, counts),) = spec["Mode"].items()
    labels = spec.get("Labels") or {}
    if labels.get(_CRONJOB) == "stopped":
        labels[_CRONJOB] = "true"
    labels.pop(INTERIM_STOP_LABEL, None)
    number = labels.pop(STOPPED_LABEL, "")
    if mode in _COUNTS and number.isdecimal() and not counts.get(_COUNTS[mode]):
        counts[_COUNTS[mode]] = int(number)
    constraints = spec["TaskTemplate"].get("Placement", {}).get("Constraints") or []
    if STOPPED_CONSTRAINT in constraints:
        constraints.remove(STOPPED_CONSTRAINT)


def is_stopped(spec: dict[str, Any]) -> bool:
    """Whether a spec has one of the marks that `stop_spec` leaves, and was not scaled since."""
    labels = spec.get("Labels") or {}
    ((mode, counts),) = spec["Mode"].items()
    if mode not in _COUNTS:
        placement = spec["TaskTemplate"].get("Placement") or {}
        return STOPPED_CONSTRAINT in (placement.get("Constraints") or ())
    is_marked = STOPPED_LABEL in labels or labels.get(_CRONJOB) == "stopped"
    return is_marked and not counts.get(_COUNTS[mode])


def restart_spec(spec: dict[str, Any]) -> None:
    """Replace all tasks as an update does, and start a service that is stopped."""
    start_spec(spec)
    spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
