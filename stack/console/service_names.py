"""Finds services by their full names, or by the short ones that compose files have."""

from collections.abc import Sequence
from contextlib import suppress

from stack.console.project_choice import root_option, stack_here
from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import NotFound, StackError, UsageError


def find_service(client: EngineClient, name: str, *, in_any_stack: bool = False) -> Service:
    """Return the service with this name, short name or ID; see `service_called`.

    Commands that change a service, and that with which scripts ask whether it exists, take short
    names only from the current project.

    Raises:
        NotFound: it does not exist; the error suggests full names.
    """
    with suppress(NotFound):
        exact = client.service(name)
        if name in (exact["Spec"]["Name"], exact["ID"]):  # "db" may also begin an ID
            return exact
    services = client.services()
    try:
        return service_called(services, name, in_any_stack=in_any_stack) or client.service(name)
    except NotFound as error:
        if names := sorted(_by_full_name(services, name)):
            error.add_note(f"did you mean {' or '.join(names)}?")
        raise


def service_called(
    services: Sequence[Service], name: str, *, in_any_stack: bool = True
) -> Service | None:
    """Return the service with this name or ID, else the one that the current project calls so.

    With `in_any_stack` that of another stack will do, unless the user has named the project.

    Raises:
        StackError: several other stacks have it.
    """
    for service in services:
        if name in (service["Spec"]["Name"], service["ID"]):
            return service
    short = _by_full_name(services, name)
    in_any_stack = in_any_stack and not (root_option("project_name") or root_option("file"))
    if not short or (in_any_stack and len(short) == 1):
        return next(iter(short.values()), None)
    with suppress(UsageError, KeyError):
        return short[f"{stack_here()}_{name}"]
    if in_any_stack:
        names = ", ".join(sorted(short))
        raise StackError(f"several stacks have a service {name}: write one of {names}")
    return None


def _by_full_name(services: Sequence[Service], name: str) -> dict[str, Service]:
    return {
        one["Spec"]["Name"]: one
        for one in services
        if one["Spec"]["Name"] == f"{(one['Spec'].get('Labels') or {}).get(NAMESPACE_LABEL)}_{name}"
    }
