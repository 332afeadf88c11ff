"""Reads the deployment status of a stack: what is deployed, by whom, and whether it succeeded.

The status is available as data and as sentences. docs/reference/ci.md describes the data, which
``stack status --format json`` prints with each service.

A rollout is the leader's watch of a deployment. Its state is "held" if it has succeeded, and "going
back" or "back" during and after its rollback. The lease is the lock that a client holds while it
deploys.
"""

import msgspec

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.rollout_rules import RolloutFailure, RolloutOutcome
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
    """The state of the last deployment.

    A rollback returns to the revision `former`, which is 0 for a first deployment. `since` is when
    the deployment or its rollback began, `until` its deadline while it is in progress. `reason`
    and `task` say why it failed, and which task.
    """

    revision: int
    former: int
    author: str
    state: RolloutOutcome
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
    """Return the stack's last deployment; {} after a rollback by hand."""
    return stack_state(client, stack).get("Rollout") or {}


def describe_rollout(state: Json) -> str:
    """Describe the last deployment of a stack if it has not succeeded; "" if it has."""
    rollout = state.get("Rollout") or {}
    revision = f"revision {rollout.get('Revision')}"
    match rollout.get("State", "held"):
        case "held":
            return ""
        case "under way":
            return f"{revision} is being rolled out, until {rollout['Until']} at most"
        case "going back" if not rollout["IsLeft"]:
            return f"{revision} failed ({rollout['Reason']}): {consequence(rollout)}"
        case "failed" if state.get("HasDrifted") or not rollout["Kept"]:
            return ""  # its services show whether they still fail
        case _:
            return f"{revision} failed: {describe_end(rollout)}"


def consequence(rollout: Json) -> str:
    """Say what follows now that a deployment has failed."""
    if not rollout["Former"]:
        return "what it has created is removed"
    others = "other " if rollout["Kept"] else ""
    return f"{_kept(rollout)}all {others}services go back to revision {rollout['Former']}"


def describe_end(rollout: Json) -> str:
    """Say why a deployment has failed, and what runs now."""
    reason = str(rollout["Reason"])
    if rollout["State"] == "failed" and rollout["Kept"]:
        return f"{reason}; {consequence(rollout)}"
    if rollout["State"] != "back" or rollout["IsLeft"]:
        return reason
    if not rollout["Former"]:
        return f"{reason}; what it had created was removed"
    others = "other " if rollout["Kept"] else ""
    return (
        f"{reason}; {_kept(rollout)}all {others}services are back at revision {rollout['Former']}"
    )


def _kept(rollout: Json) -> str:
    names = ", ".join(rollout["Kept"])
    if len(rollout["Kept"]) > 1:
        return (
            f"{names} stay at revision {rollout['Revision']}, whose images have used their data; "
        )
    return (
        names
        and f"{names} stays at revision {rollout['Revision']}, whose image has used its data; "
    )
