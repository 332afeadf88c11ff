"""Tells whether the arguments of a command that expects a stack are services of the project.

Docker's ``stack`` commands take a stack where Compose's commands take services. An argument is a
service if the project has such a service and the cluster has no such stack. With ``-p`` the user
has named the stack already, so the service wins. `stack.console.project_choice` finds the project.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from stack.console.project_choice import declared_services, project_here, root_option
from stack.errors import StackError, UsageError
from stack.translate.object_names import stack_label

if TYPE_CHECKING:
    from stack.console.project import ProjectOptions
    from stack.engine.client import EngineClient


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


def _services_in_cluster(names: Sequence[str], client: EngineClient) -> list[str]:
    """Return the names that mean services, which are deployed or in the compose files."""
    candidates = [name for name in names if not _is_stack(client, name)]
    known: set[str] = set()
    with suppress(UsageError):  # without a readable project, a name can only be a stack
        stack = project_here() if candidates else ""
        if stack:
            candidates = [name for name in candidates if name != stack]
            known.update(_short_names(client, stack))
            if not known.issuperset(candidates):
                known.update(declared_services())
    return [name for name in candidates if name in known]


def _services_in_files(
    names: Sequence[str], connect: Callable[[], EngineClient], project: ProjectOptions
) -> list[str]:
    """Return the names that mean services of the compose files."""
    from stack.compose.resolve import project_name  # slow to import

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
    services = client.services({"label": stack_label(stack)})
    return [one["Spec"]["Name"].removeprefix(f"{stack}_") for one in services]
