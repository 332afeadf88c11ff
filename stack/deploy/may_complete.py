"""Keeps a deployment from changing whether the tasks of a running service may complete.

A service whose file says nothing of restarts gets `MAY_COMPLETE_LABEL`. One that an earlier release
or Docker's client has created from such a file is restarted after every exit, and may rely on it.
"""

from __future__ import annotations

from stack.engine.payloads import Json
from stack.engine_api.well_known import MAY_COMPLETE_LABEL


def keep_restarts(wanted: Json, running: Json) -> None:
    """Take the label from a wanted spec unless the running one has it, or gives up its policy."""
    had_policy, has_policy = (
        bool(spec.get("TaskTemplate", {}).get("RestartPolicy")) for spec in (running, wanted)
    )
    if MAY_COMPLETE_LABEL not in (running.get("Labels") or {}) and (has_policy or not had_policy):
        wanted.get("Labels", {}).pop(MAY_COMPLETE_LABEL, None)
