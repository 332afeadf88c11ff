"""Reads the deployment status of a stack: what is deployed, by whom, and whether it succeeded.

The status is available as data and as sentences. docs/reference/ci.md describes the data, which
``stack status --format json`` prints with each service.

A rollout is a deployment with ``--atomic``, which the managers watch. Its state is "held" if it has
succeeded, and "going back" or "back" during and after its rollback. The lease is the lock that a
client holds while it deploys.
"""

import msgspec

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.rollout_rules import UNDECIDED, RolloutFailure, RolloutState
from stack.errors import NotFound


class Revision(msgspec.Struct, frozen=True, kw_only=True):
    """The last deployment.

    `has_drifted` is true when the stack differs from it, because another client has changed it or
    an update was rolled back.
    """

    number: int
    author: str
    created_at: str
    message: str
    has_drifted: bool


class Rollout(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the last deployment, if it was made with --atomic.

    If it fails, all services return to the revision `former`; if that is 0, what was created is
    removed. `since` is when the deployment or its rollback began, `until` its deadline while it is
    in progress. `reason` and `task` say why it failed, and which task.
    """

    revision: int
    former: int
    author: str
    state: RolloutState
    since: str
    until: str
    failure: RolloutFailure
    reason: str
    task: str


class Lease(msgspec.Struct, frozen=True, kw_only=True):
    """Who is deploying the stack now, and when the lease expires unless it is renewed."""

    holder: str
    since: str
    until: str


class DeploymentStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The deployment status; a member is null if unknown, as all are without revisions."""

    revision: Revision | None = None
    rollout: Rollout | None = None
    lease: Lease | None = None


def read_status(client: EngineClient, stack: str) -> DeploymentStatus:
    """Read the deployment status of a stack."""
    try:
        shown = client.stack(stack)
        history = client.stack_history(stack)
    except NotFound:  # also: a server that keeps no stacks
        return DeploymentStatus()
    newest = {**history[0], "HasDrifted": shown.get("HasDrifted", False)} if history else None
    return DeploymentStatus(
        revision=_read(Revision, newest),
        rollout=_read(Rollout, shown.get("Rollout")),
        lease=_read(Lease, shown.get("Lease")),
    )


def _read[T: msgspec.Struct](kind: type[T], shown: Json | None) -> T | None:
    """Take the members of `kind` from an object of the API, where `created_at` is ``CreatedAt``."""
    if not shown:
        return None
    names = kind.__struct_fields__
    return kind(**{name: shown.get(name.title().replace("_", ""), "") for name in names})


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
    revision = rollout.get("Revision", 0)
    rollout_state = rollout.get("State", "held")
    failed = f"revision {revision} failed ({rollout.get('Reason', '')})"
    former = rollout.get("Former", 0)
    match rollout_state:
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
