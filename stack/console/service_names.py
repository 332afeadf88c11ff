"""Finds services by name, and suggests the full name for one without its stack."""

from collections.abc import Iterable

from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import NotFound, StackError


def services_called(services: Iterable[Service], name: str) -> list[Service]:
    """Return the services that compose files call `name`, one for each stack that has it."""
    return [
        one
        for one in services
        if one["Spec"]["Name"] == f"{(one['Spec'].get('Labels') or {}).get(NAMESPACE_LABEL)}_{name}"
    ]


def find_service(client: EngineClient, name: str) -> Service:
    """Return the service with this name or ID.

    A name without its stack is not enough: scripts ask whether a service exists before they create
    it, and some commands remove or replace tasks.

    Raises:
        NotFound: it does not exist; the error suggests full names.
    """
    try:
        return client.service(name)
    except NotFound as error:
        add_full_names(error, client, name)
        raise


def add_full_names(error: NotFound, client: EngineClient, name: str) -> None:
    """Name the services that may be meant in the error for one that does not exist."""
    try:
        found = services_called(client.services(), name)
    except StackError:  # the first error says enough
        return
    if found:
        names = sorted(str(one["Spec"]["Name"]) for one in found)
        error.add_note(f"did you mean {' or '.join(names)}?")
