"""Chooses the permissions that a token gets for the services of a compose file.

It gets the narrowest ones with which `token_policy` and `token_scope` let it deploy that file.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cluster.commands.access.token_policy import Need, needs_of
from cluster.commands.access.token_scope import WEB_PORTS
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.token import HTTP, PORT, VOLUME
from stack.engine_api.extensions import routes_of
from stack.engine_api.well_known import TOKEN_PORT


class Reason(NamedTuple):
    """A permission, and a setting of a service that needs it."""

    permission: str
    service: str
    need: Need


def reasons_for(specs: Sequence[ServiceSpec], stacks: Sequence[str]) -> list[Reason]:
    """Return the settings that need a permission; `stacks` are the token's patterns."""
    return [
        Reason(_permission_for(need, stack_of(spec.labels), stacks), spec.name, need)
        for spec in specs
        for need in needs_of(spec)
    ]


def permissions_for(specs: Sequence[ServiceSpec], stacks: Sequence[str]) -> list[str]:
    """Return the permissions for these services and their domains, in alphabetical order."""
    words = {reason.permission for reason in reasons_for(specs, stacks)}
    # A mail server with port 25 may have 443 too.
    if any(word.startswith(PORT) for word in words):
        words.update(_reserved_ports(specs))
    words.update(HTTP + route.name for spec in specs for route in routes_of(spec.labels))
    return sorted(words)


def _permission_for(need: Need, stack: str, stacks: Sequence[str]) -> str:
    """Return the narrowest permission that serves all stacks of the token.

    The file was translated for `stack`. A volume that is named after it may have another name in
    each of the others.
    """
    is_named_after_stack = need.part.startswith(VOLUME) and stack in need.part.removeprefix(VOLUME)
    if is_named_after_stack and set(stacks) != {stack}:
        return need.permission
    return need.narrowest


def _reserved_ports(specs: Sequence[ServiceSpec]) -> Iterator[str]:
    for spec in specs:
        for port in spec.ports:
            if port.published_port in {*WEB_PORTS, TOKEN_PORT}:
                yield f"{PORT}{port.published_port}"
