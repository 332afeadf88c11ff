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

    By default a short name is looked up only in the current project. That is the safe choice for
    commands that change a service, and for scripts that ask whether one exists.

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
    """Return the service with this name or ID, else the current project's with that short name.

    With `in_any_stack` a service of another stack will do, unless the user has named the project.

    Raises:
        StackError: several other stacks have a service with that short name.
    """
    for service in services:
        if name in (service["Spec"]["Name"], service["ID"]):
            return service
    candidates = _by_full_name(services, name)
    if not candidates:
        return None
    if root_option("project_name") or root_option("file"):
        in_any_stack = False
    if in_any_stack and len(candidates) == 1:
        return next(iter(candidates.values()))
    with suppress(UsageError, KeyError):
        return candidates[f"{stack_here()}_{name}"]
    if in_any_stack:
        names = ", ".join(sorted(candidates))
        raise StackError(f"several stacks have a service {name}: write one of {names}")
    return None


def _by_full_name(services: Sequence[Service], name: str) -> dict[str, Service]:
    """Return the services that their stacks call `name`, by their full names."""
    found = {}
    for service in services:
        spec = service["Spec"]
        stack = (spec.get("Labels") or {}).get(NAMESPACE_LABEL)
        if spec["Name"] == f"{stack}_{name}":
            found[spec["Name"]] = service
    return found
