"""Finds services by their full names, or by the short ones that compose files have.

Where the options or the directory choose a project, a short name means that project and no other.
"""

from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from stack.console.project_choice import command_here, declared_services, project_here
from stack.engine.client import EngineClient
from stack.engine.payloads import Service, stack_in
from stack.engine_api.docker_phrases import AMBIGUOUS
from stack.errors import EngineError, NoComposeFile, NotDeployed, NotFound, StackError, UsageError

_SHORT_ID_LENGTH: Final = 12
"""Lists show IDs with this length. A shorter name may begin some ID by chance, as "db" does."""


def find_service(client: EngineClient, name: str, *, in_any_stack: bool = False) -> Service:
    """Return the service with this name, short name or ID; see `service_called`.

    By default a short name needs a project. That is the safe choice for commands that change a
    service, and for scripts that ask whether one exists.

    Raises:
        NotFound: it does not exist; the error suggests full names.
    """
    if exact := _exact_service(client, name):
        return exact
    services = client.services()
    if found := service_called(services, name, in_any_stack=in_any_stack):
        return found
    refuse_name_of_project(services, name)
    try:
        return client.service(name)  # by the beginning of its ID
    except NotFound as error:
        _suggest_namesakes(error, services, name)
        raise


def service_called(
    services: Sequence[Service], name: str, *, in_any_stack: bool = True
) -> Service | None:
    """Return the service with this name or ID, else the current project's with that short name.

    With `in_any_stack` a service of any stack will do if there is no current project.

    Raises:
        StackError: the name fits several services, or the project cannot be read.
    """
    candidates = namesakes(services, name)
    for service in services:
        if name in (service["Spec"]["Name"], service["ID"]):
            if candidates and not stack_in(service["Spec"]):
                _refuse_two_meanings(service, candidates)
            return service
    if not candidates:
        return None
    if stack := _project_for(name):
        return candidates.get(f"{stack}_{name}")
    if not in_any_stack:
        return None
    if len(candidates) > 1:
        names = ", ".join(sorted(candidates))
        raise StackError(f"several stacks have a service {name}: write one of {names}")
    return next(iter(candidates.values()))


def refuse_name_of_project(services: Sequence[Service], name: str) -> None:
    """Keep a short name that `service_called` has not found from meaning a container or an ID.

    Raises:
        NotDeployed: the current project declares the name, or other stacks have such a service.
        UsageError: the project cannot be read, so it may declare the name.
    """
    has_namesakes = bool(namesakes(services, name))
    is_declared = False
    try:
        stack = project_here()
        with suppress(NoComposeFile):
            is_declared = bool(stack) and name in declared_services()
    except UsageError as error:
        if has_namesakes or len(name) < _SHORT_ID_LENGTH:
            raise _unknown_project(name, error) from None
        return
    if not stack or not (is_declared or has_namesakes):
        return
    missing = NotDeployed(HTTPStatus.NOT_FOUND, f"service {stack}_{name} not found")
    if has_namesakes:  # the project may be deployed under another name
        _suggest_namesakes(missing, services, name)
    else:
        missing.add_note(f"'{command_here('up', '-d', name)}' deploys it")
    raise missing


def namesakes(services: Sequence[Service], name: str) -> dict[str, Service]:
    """Return the services that their stacks call `name`, by their full names."""
    return {
        service["Spec"]["Name"]: service
        for service in services
        if service["Spec"]["Name"] == f"{stack_in(service['Spec'])}_{name}"
    }


def _exact_service(client: EngineClient, name: str) -> Service | None:
    """Return the service with this ID, or the service of a stack with this full name."""
    try:
        found = client.service(name)
    except EngineError as error:
        # A deploy token is refused a name without its stack's prefix, and so each short name.
        if error.status in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
            return None
        if AMBIGUOUS in str(error):  # a short name such as "b" begins several IDs
            return None
        raise
    is_exact = name == found["ID"] or (name == found["Spec"]["Name"] and stack_in(found["Spec"]))
    return found if is_exact else None


def _refuse_two_meanings(single: Service, candidates: dict[str, Service]) -> None:
    """Refuse the name of a service outside all stacks if the project runs one of that name too."""
    name = single["Spec"]["Name"]
    full_name = f"{_project_for(name)}_{name}"
    if full_name in candidates:
        raise UsageError(
            f"{name} is a service of this project, and also one outside all stacks: write"
            f" {full_name} for the first, or {single['ID']} for the second"
        )


def _project_for(name: str) -> str:
    """Return the project to which a short name belongs; "" if there is none."""
    try:
        return project_here()
    except UsageError as error:
        raise _unknown_project(name, error) from None


def _unknown_project(name: str, reason: UsageError) -> UsageError:
    return UsageError(
        f"{reason}\nSo it is unknown what {name} means here: correct that, or write the service's"
        " full name, as 'stack service ls' lists it"
    )


def _suggest_namesakes(error: NotFound, services: Sequence[Service], name: str) -> None:
    if names := sorted(namesakes(services, name)):
        error.add_note(f"did you mean {' or '.join(names)}?")
