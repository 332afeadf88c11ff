"""Completes names of stacks, services, tasks, nodes and so on while a user types in a shell.

The metavar of an argument says what it names. Names come from the API; without a response within
some seconds there are none.
"""

import os
import re
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import click
from click.shell_completion import CompletionItem

from stack.compose.resolve import resolve
from stack.console.command_context import new_client
from stack.console.project_choice import chosen_source, stack_here
from stack.engine.client import EngineClient
from stack.engine.docker_contexts import context_names
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError

_TIMEOUT_S = 3.0
_HARMLESS = re.compile(r"[\w.:/@=+-]+")
"""Names with other characters could run code in the shell, and a node chooses its own name."""


def complete_names(command: click.Command, group: str = "") -> None:
    """Let the arguments of a command and its subcommands complete names of objects."""
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            complete_names(subcommand, command.name or "")
        return
    for parameter in command.params:
        if isinstance(parameter, click.Argument):
            metavar = parameter.metavar or ("STACK" if parameter.name == "stack" else "")
            if kinds := _kinds_of(group, command.name, metavar):
                parameter.type = _ObjectName(kinds, "=" if "=" in metavar else "")


def complete_contexts(incomplete: str) -> list[CompletionItem]:
    """Complete the names of contexts of Docker's client."""
    return _items(context_names(os.environ), incomplete)


def _kinds_of(group: str, command: str | None, metavar: str) -> list[str]:
    """Return the keys of `_LISTS` that an argument may name, as "SERVICE|TASK" names two."""
    if command in ("up", "pull"):  # their services need not be deployed yet
        return ["FILE SERVICE"]
    words = re.findall("[A-Z]+", metavar.partition("=")[0])
    kinds = [f"{group} NAME" if word == "NAME" else word for word in words]
    if not group and command == "run" and metavar == "SERVICE":
        kinds.append("FILE SERVICE")
    return [kind for kind in kinds if kind in _LISTS]


class _ObjectName(click.types.StringParamType):
    """The name of an object of one of several kinds; a suffix such as "=" is completed with it."""

    def __init__(self, kinds: Sequence[str], suffix: str) -> None:
        self._kinds = kinds
        self._suffix = suffix

    def shell_complete(
        self, ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        """Query the API for names that are not on the command line yet; none if that fails."""
        given = ctx.params.get(param.name or "") or ()
        kinds = [kind for kind in self._kinds if kind != "TASK" or "." in incomplete]
        previous = signal.signal(signal.SIGALRM, _time_out)  # interrupts whatever a request awaits
        signal.setitimer(signal.ITIMER_REAL, _TIMEOUT_S)
        try:
            with ctx.scope(cleanup=False), new_client(ctx) as client:
                names = {name for kind in kinds for name in _LISTS[kind](client)}
        except StackError, OSError:
            return []
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, previous)
        left = names if isinstance(given, str) else names - set(given)
        return _items(sorted(f"{name}{self._suffix}" for name in left), incomplete)


def _items(names: Sequence[str], incomplete: str) -> list[CompletionItem]:
    return [
        CompletionItem(name)
        for name in names
        if name.startswith(incomplete) and _HARMLESS.fullmatch(name)
    ]


def _time_out(*_: object) -> None:
    raise TimeoutError


def _names(objects: Sequence[Any]) -> list[str]:
    return [str(one["Spec"]["Name"]) for one in objects]


def _services(client: EngineClient) -> list[str]:
    """Return the full names, and the short ones of the current project."""
    names = _names(client.services())
    with suppress(StackError):
        prefix = f"{stack_here()}_"
        names += [name.removeprefix(prefix) for name in names]
    return names


def _stacks(client: EngineClient) -> list[str]:
    services = client.services({"label": NAMESPACE_LABEL})
    return [str(one["Spec"]["Labels"][NAMESPACE_LABEL]) for one in services]


def _tasks(client: EngineClient) -> list[str]:
    """Return the names of tasks, such as ``shop_web.1``, which begin with those of services."""
    services = {one["ID"]: one["Spec"]["Name"] for one in client.services()}
    return [
        f"{services[task['ServiceID']]}.{task.get('Slot') or task.get('NodeID', '')}"
        for task in client.tasks()
        if task["ServiceID"] in services
    ]


_LISTS: dict[str, Callable[[EngineClient], list[str]]] = {
    "STACK": _stacks,
    "SERVICE": _services,
    "FILE SERVICE": lambda _: list(resolve(chosen_source()).root.entries_at("services")),
    "TASK": _tasks,
    "NODE": lambda client: [str(one["Description"]["Hostname"]) for one in client.nodes()],
    "NETWORK": lambda client: [one["Name"] for one in client.networks({"scope": "swarm"})],
    "VOLUME": lambda client: [one["Name"] for one in client.volumes()["Volumes"]],
    "secret NAME": lambda client: _names(client.files("secret")),
    "configs NAME": lambda client: _names(client.files("config")),
    "token NAME": lambda client: [str(one["Name"]) for one in client.tokens()],
}
"""The names of the objects of each kind."""
