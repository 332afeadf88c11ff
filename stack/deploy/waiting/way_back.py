"""Finds the command that brings services back after a failed update.

The previous revision may have failed too. The managers record such a failure in the message of the
following revision (`cluster.commands.deployments.stacks`), so failed revisions can be skipped.
"""

import re
from collections.abc import Collection, Sequence

from stack.deploy.waiting.after_restores import changes_reader_of_dump
from stack.deploy.waiting.task_status import update_state
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.rollout_rules import (
    AFTER_FAILURE,
    AS_ROLLED_BACK,
    BACK_AFTER_FAILURE,
    PAUSED,
    ROLLBACK_TO,
)
from stack.errors import NotConverged, NotFound, RolledBack, StackError
from stack.translate.object_names import stack_label

_RETURNS = tuple(
    re.compile("([0-9]{1,9})".join(map(re.escape, template.split("{}"))))
    for template in (ROLLBACK_TO, BACK_AFTER_FAILURE)
)
"""The messages of revisions that restore an earlier one, whose number is the first group."""


def add_way_back(
    error: StackError, client: EngineClient, stack: str, changed: Collection[str]
) -> None:
    """Add the command to the error of a failed deployment or rollback that was not undone.

    `changed` are the IDs of the services that it has changed. A rollback does not help any other
    service, unless that service's update is paused.
    """
    if isinstance(error, NotConverged) and not isinstance(error, RolledBack):
        for line in way_back(client, stack, error.services, changed):
            error.add_note(line)


def way_back(
    client: EngineClient, stack: str, failed: Collection[str] = (), changed: Collection[str] = ()
) -> list[str]:
    """Return lines with the commands for services that are paused, or `failed` and `changed`.

    There are none if no earlier state is known that could run, or if the server does not say.
    """
    try:
        services = [
            service
            for service in client.services({"label": stack_label(stack)})
            if update_state(service) in PAUSED
            or (service["Spec"]["Name"] in failed and service["ID"] in changed)
        ]
        return _commands(client, stack, services) if services else []
    except StackError:
        return []


def service_rollback(name: str) -> str:
    """Return the line that names the rollback of a single service."""
    return f"`stack service rollback {name}` brings back its previous version"


def _commands(client: EngineClient, stack: str, services: Sequence[Service]) -> list[str]:
    try:
        history = client.stack_history(stack)
    except NotFound:  # also: a server that keeps no stacks
        history = []
    if not history:
        return _service_rollbacks(services)
    number = history[0]["Number"]
    specs = client.stack_revision(stack, number)["Specs"]
    deployed = {spec["Name"]: spec["TaskTemplate"] for spec in specs}
    if any(deployed.get(one["Spec"]["Name"]) == one["Spec"]["TaskTemplate"] for one in services):
        number = _before_failures(history)  # else the update came after the newest revision
    if not number:
        return []
    earlier = client.stack_revision(stack, number)["Specs"]
    if changes_reader_of_dump(client.services({"label": stack_label(stack)}), services, earlier):
        return _service_rollbacks(services)
    return [f"`stack rollback {stack} {number}` brings back revision {number}"]


def _service_rollbacks(services: Sequence[Service]) -> list[str]:
    paused = (one for one in services if update_state(one) == "paused")
    return [service_rollback(one["Spec"]["Name"]) for one in paused if "PreviousSpec" in one]


def _before_failures(history: Sequence[Json]) -> int:
    """Return the number of the newest revision that is not known to have failed; 0 for none.

    `history` begins with the newest revision, which is taken to have failed.
    """
    failed = {history[0]["Number"]}
    for revision in history:
        number = revision["Number"]
        note = revision["Message"]
        if number not in failed:
            return int(number)
        if note in (AFTER_FAILURE.format(number - 1), AS_ROLLED_BACK):
            failed.add(number - 1)
        for pattern in _RETURNS:
            if back := pattern.fullmatch(note):  # the later ones were given up
                failed.update(range(max(int(back[1]), history[-1]["Number"]), number))
    return 0
