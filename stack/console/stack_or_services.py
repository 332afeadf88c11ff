"""Tells whether the arguments of a command that expects a stack are services of the project.

Docker's ``stack`` commands take a stack where Compose's commands take services. An argument is a
service if the project has such a service and the cluster has no such stack. With ``-p`` the user
has named the stack already, so the service wins. `stack.console.project_choice` finds the project.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

import click

from stack.console.command_context import print_warnings
from stack.console.confirmation import confirm
from stack.console.project_choice import (
    command_here,
    declared_services,
    project_here,
    root_option,
    stack_here,
)
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import EngineError, StackError, UsageError
lazy from stack.compose.resolve import project_name  # slow to import
lazy from stack.console.project import ProjectOptions
lazy from stack.engine.client import EngineClient

names_argument = click.argument("names", nargs=-1, metavar="[STACK | SERVICE...]")


def named_services(
    names: Sequence[str], connect: Callable[[], EngineClient], project: ProjectOptions | None = None
) -> tuple[str, ...]:
    """Return `names` if they are services of the project, and () if they are stacks.

    A command that works on the compose files passes its `project`. Then the cluster is asked only
    about names that the files have, and may be unreachable. Otherwise the files are read only for
    names that are no stacks.

    Raises:
        UsageError: some names are services, and others are not.
    """
    given = [name for name in dict.fromkeys(names) if name]
    if not given:
        return ()
    if project is None:
        services = _services_in_cluster(given, connect())
    else:
        services = _services_in_files(given, connect, project)
    others = [name for name in names if name not in services]
    if services and others:
        raise UsageError(
            f"{services[0]} is a service of the project, but {others[0]!r} is a stack or unknown:"
            " name only services, or only stacks"
        )
    return tuple(services)


def stack_and_services(client: EngineClient, names: Sequence[str]) -> tuple[str, tuple[str, ...]]:
    """Return the stack that `names_argument` means, and the services of it that were named.

    An empty argument stays empty, since it may come from a script's variable that is not set.
    """
    services = named_services(names, lambda: client)
    if services or not names:
        return stack_here(), services
    return only_stack(names), ()


def are_full_names(client: EngineClient, names: Sequence[str]) -> bool:
    """Whether all names are the full names of deployed services, and none is that of a stack."""
    if any(_short_names(client, name) for name in names):
        return False
    return {service["Spec"]["Name"] for service in client.services()}.issuperset(names)


def only_stack(names: Sequence[str]) -> str:
    """Return the one stack among arguments that are no services; "" if there are no arguments."""
    if len(names) > 1:
        raise UsageError(
            f"{names[0]!r} is no service of the project, and only one STACK can be named"
        )
    return names[0] if names else ""


def refuse_service(
    client: EngineClient, name: str, *instead: str, takes_stack: bool = False
) -> None:
    """Refuse a service as the STACK of a command that Compose does not have.

    `instead` are the words of the command that does the like for a service, or with `takes_stack`
    for the stack of the service.
    """
    if named_services([name], lambda: client) and not _has_revisions(client, name):
        stack = project_here()
        advice = command_here(*instead, stack if takes_stack else name)
        raise UsageError(f"{name} is a service of {stack}, not a stack: use '{advice}'")


def check_new_stack(
    name: str, connect: Callable[[], EngineClient], project: ProjectOptions, *, is_dry: bool
) -> None:
    """Keep ``stack deploy SERVICE`` from deploying the whole project once more, as a new stack.

    The name of a service is also a usual name for a stack, and scripts rely on that. So it is
    refused only if the project runs under its own name. With -c, the command has the form of
    ``docker stack deploy``, whose argument is always a stack.
    """
    if project.files or not named_services([name], connect, project):
        return
    stack = project_name(project.source())
    try:
        client = connect()
        is_deployed = bool(_short_names(client, stack))
        if _has_revisions(client, name):
            return
    except StackError:  # the command reports that after the mistakes in the files
        return
    advice = f"'{command_here('up', '-d', name)}' deploys only that service"
    if is_deployed:
        raise UsageError(
            f"{name} is a service of {stack}, not a stack: {advice}; for a second stack with this"
            f" name, write '-p {name}' before the command in place of the argument"
        )
    print_warnings([f"the whole project becomes a new stack named {name}; {advice}"])
    if not is_dry:
        confirm(f"Deploy the new stack {name}?", yes=False)


def _has_revisions(client: EngineClient, stack: str) -> bool:
    """Whether the cluster keeps a stack that was removed, so that a rollback can restore it."""
    with suppress(EngineError):  # there is no such stack, or the server keeps no revisions
        return bool(client.stack_history(stack))
    return False


def _services_in_cluster(names: Sequence[str], client: EngineClient) -> list[str]:
    """Return the names that mean services, which are deployed or in the compose files.

    A deployed service may also be given by its full name.
    """
    candidates = [name for name in names if not _is_stack(client, name)]
    known: set[str] = set()
    with suppress(UsageError):  # without a readable project, a name can only be a stack
        stack = project_here() if candidates else ""
        if stack:
            candidates = [name for name in candidates if name != stack]
            for short_name in _short_names(client, stack):
                known.update((short_name, f"{stack}_{short_name}"))
            if not known.issuperset(candidates):
                known.update(declared_services())
    return [name for name in candidates if name in known]


def _services_in_files(
    names: Sequence[str], connect: Callable[[], EngineClient], project: ProjectOptions
) -> list[str]:
    """Return the names that mean services of the compose files."""
    source = project.source()
    try:
        declared = declared_services(lambda: source)
        stack = project_name(source)
    except UsageError:  # the command reports that when it loads the project as a named stack
        return []
    candidates = [name for name in names if name in declared and name != stack]
    if candidates:
        with suppress(StackError):  # such a command needs no cluster
            client = connect()
            return [name for name in candidates if not _is_stack(client, name)]
    return candidates


def _is_stack(client: EngineClient, name: str) -> bool:
    return not root_option("project_name") and bool(_short_names(client, name))


def _short_names(client: EngineClient, stack: str) -> Collection[str]:
    """Return the names that the services of a deployed stack have in its compose files."""
    services = client.services({"label": f"{NAMESPACE_LABEL}={stack}"})
    return [one["Spec"]["Name"].removeprefix(f"{stack}_") for one in services]
