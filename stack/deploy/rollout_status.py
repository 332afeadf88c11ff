"""Reads and describes a stack's last deployment with ``--atomic``, and who is deploying it now.

`deployment_status` reads the same for the JSON of ``stack status``.
"""

from __future__ import annotations

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.rollout_rules import UNDECIDED
from stack.errors import NotFound


def stack_state(client: EngineClient, stack: str) -> Json:
    """Return what the cluster keeps of a stack; {} if it does not exist."""
    try:
        return client.stack(stack)
    except NotFound:  # also: a server that keeps no stacks
        return {}


def describe_holder(state: Json) -> str:
    """Return who is deploying a stack, and since when; "" if it is not being deployed."""
    lease = state.get("Lease")
    return f"being deployed by {lease['Holder']} since {lease['Since']}" if lease else ""


def last_rollout(client: EngineClient, stack: str) -> Json:
    """Return the stack's last deployment if it was made with --atomic, {} otherwise."""
    return stack_state(client, stack).get("Rollout") or {}


def pending_rollout(client: EngineClient, stack: str) -> int:
    """Return the revision of an atomic deployment that has not ended; 0 for none."""
    rollout = last_rollout(client, stack)
    return int(rollout["Revision"]) if rollout.get("State") in UNDECIDED else 0


def describe_rollout(state: Json) -> str:
    """Describe a watched deployment that has not succeeded; "" if it has."""
    rollout = state.get("Rollout") or {}
    revision, state = rollout.get("Revision", 0), rollout.get("State", "held")
    failed = f"revision {revision} failed ({rollout.get('Reason', '')})"
    former = rollout.get("Former", 0)
    match state:
        case "held":
            return ""
        case "under way":
            until = f"revision {revision} is being rolled out, until {rollout['Until']} at most"
            return f"{until}; when it fails {consequence(former)}"
        case "going back":
            return f"{failed}: {consequence(former)}"
        case "back" if former:
            return f"{failed}: all services went back to revision {former}"
        case "back":
            return f"{failed}: what it had created was removed"
        case _:
            return failed


def consequence(former: int) -> str:
    """Say what follows when a deployment fails; `former` is the revision before it, or 0."""
    return (
        f"all services go back to revision {former}" if former else "what it has created is removed"
    )
