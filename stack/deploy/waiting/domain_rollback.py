"""Applies ``failure_action: rollback`` to services whose domain has not answered in time.

The cluster lets a task wait for its port without a limit, and a changed port of a domain starts no
update at all. Only the command that has changed a service knows the timeout, so it asks for the
rollback when `stack.deploy.waiting.converge` has given up.
"""

from collections.abc import Collection

from stack.deploy.events import WarningEvent
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.converge import Notify, converge, list_ended, read_progress
from stack.deploy.waiting.progress import past_rollback, rolls_back_on_failure, update_state
from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.engine_api.losses import Consent
from stack.errors import NotConverged, RolledBack, StackError, TimedOut, Unaccepted


def roll_back_silent_services(
    client: EngineClient,
    error: NotConverged,
    changed_ids: Collection[str],
    timeout_s: float,
    notify: Notify,
    poller: Poller,
) -> None:
    """Roll back the changed services that ask for it, if `error` is a timeout, and wait for them.

    It returns only if there is no such service.

    Raises:
        RolledBack: their previous versions run again.
        NotConverged: the rollback was refused, or has failed.
    """
    if not isinstance(error, TimedOut) or not changed_ids:
        return
    services = _due_services(client, changed_ids)
    if not services:
        return
    ids = [service["ID"] for service in services]
    names = ", ".join(sorted(service["Spec"]["Name"] for service in services))
    notify(WarningEvent(message=f"{names}: rolling back, as a domain does not answer"))
    try:
        seen = list_ended(client, "", ids)
        for service in services:
            _roll_back(client, service)
            seen |= past_rollback(client.service(service["ID"]))
        converge(client, "", ids, seen, WaitOptions(timeout_s, stable_s=0), notify, poller)
    except StackError as second:
        raise NotConverged(f"{error}; and the rollback has failed: {second}") from second
    raise RolledBack(f"{error}; the update of {names} was rolled back") from error


def _roll_back(client: EngineClient, service: Service) -> None:
    """Roll a service back. This is automatic and needs no consent, but the managers cannot tell."""
    arguments = (service["ID"], service["Version"]["Index"], service["Spec"])
    try:
        client.update_service(*arguments, rollback="previous")
    except Unaccepted as refusal:
        client.consent = Consent(frozenset(loss.name for loss in refusal.losses))
        client.update_service(*arguments, rollback="previous")


def _due_services(client: EngineClient, changed_ids: Collection[str]) -> list[Service]:
    progress = read_progress(client, "", (), changed_ids)
    silent = {one.name for one in progress if one.facts.without_new_domains().silent}
    return [
        service
        for service in client.services({"id": [*changed_ids]})
        if service["Spec"]["Name"] in silent
        and rolls_back_on_failure(service)
        and update_state(service) in ("", "updating", "completed")
    ]
