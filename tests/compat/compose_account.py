"""The account of Docker Compose's commands and options, from which the manual's table is printed.

An option works if `stack` declares it, and is refused if `stack.cli.compose_advice` has advice for
it. The two tables here name the declared ones that do not have Compose's effect.
"""

import re

import click

from stack.cli.commands import without_alias
from stack.cli.compose_advice import ANY_COMMAND, REFUSED_COMMANDS, REFUSED_OPTIONS
from stack.cli.root_command import cli as stack
from stack.engine_api.wording import as_sentence
from tests.compat.compose_help import Option, options_of, recorded

_WAITS = "Limits how long the command waits. `-t` is the time that containers get to stop."
_OWN_FIELDS = "JSON and templates have the fields of `docker stack {}`."

OWN_MEANING = {
    "--progress": "`json` prints the [events of a deployment](deployments.md) on standard output.",
    "build --push": "Pushes to the cluster, not to the registries in the names.",
    "down --timeout": _WAITS,
    "ls --format": _OWN_FIELDS.format("ls"),
    "ps": "Lists tasks, including those that have ended.",
    "ps --format": _OWN_FIELDS.format("ps")
    + " Templates also have `.Service`, `.Project`, `.State`, `.Status`, `.Health` and `.ExitCode`;"
    " a running task without a check is `healthy`, unless the port of its domain is closed.",
    "ps --no-trunc": "Does not shorten columns to fit the terminal. IDs stay short.",
    "ps --quiet": "Prints the IDs of tasks, not of containers; of named services, only those that run.",
    "pull": "Only looks the images up. The nodes pull them when they are deployed.",
    "restart --timeout": _WAITS,
    "rm": "Given a stack, removes that stack. Without a name, it needs `-f`, `-s` or `-v`.",
    "scale": "Is `stack service scale`, which does not wait for the containers.",
    "stop --timeout": _WAITS,
    "top": "Shows the usage of CPU and memory, not processes; without a name, of all stacks.",
    "up --timeout": _WAITS,
    "version --format": "JSON is a list of the programs with their versions.",
    "wait": "Without a service, waits until the stack is running.",
}
"""The commands and options that mean something else in `stack`, and what."""

WITHOUT_EFFECT = ("--compatibility", "--parallel")
"""The options that are accepted for the sake of scripts, and have nothing to change."""

RELEASES = recorded()
COMMANDS = sorted({command for release in RELEASES.values() for command in release})
OPTIONS = sorted({option for release in RELEASES.values() for option in options_of(release)})


def our_command(name: str) -> click.Command | None:
    """Return the command of `stack` with the name of one of Compose's."""
    command: click.Command | None = stack
    for word in without_alias([name]) if name else ():
        assert isinstance(command, click.Group)
        command = command.get_command(click.Context(command), word)
    return command


def our_option(command: str, name: str) -> click.Option | None:
    """Return the option that a command of `stack` declares under this name."""
    found = our_command(command)
    for parameter in found.params if found else ():
        if isinstance(parameter, click.Option) and name in (
            *parameter.opts,
            *parameter.secondary_opts,
        ):
            return parameter
    return None


def compose_commands_block() -> str:
    """Return the account as tables: what works, what differs, and what is refused."""
    works = ["| command | options |", "|---|---|"]
    refused = ["| command or option | instead |", "|---|---|"]
    for command in COMMANDS:
        if command in REFUSED_COMMANDS:
            refused.append(f"| `{command}` | {_marked(REFUSED_COMMANDS[command])} |")
        elif our_command(command):
            names = ", ".join(f"`{name}`" for name in _working(command))
            title = f"`{command}`" if command else "before the command"
            works.append(f"| {title} | {names} |".replace("|  |", "| |"))
    for command, rows in REFUSED_OPTIONS.items():
        for names, advice in rows.items():
            shown = f"`{command} {names.replace(' ', ', ')}`".replace("` ", "`")
            if command == ANY_COMMAND:
                shown = f"`{names}` with other commands"
            refused.append(f"| {shown} | {_marked(advice)} |")
    own = ["| command or option | meaning in `stack` |", "|---|---|"]
    own += (f"| `{name}` | {text} |" for name, text in OWN_MEANING.items())
    own.append(
        f"| {', '.join(f'`{name}`' for name in WITHOUT_EFFECT)} | Accepted, without effect. |"
    )
    parts = [
        f"The tables cover Docker Compose {' and '.join(RELEASES)}.",
        "## What works",
        "\n".join(works),
        "## What has another meaning",
        "\n".join(own),
        "## What is refused",
        "\n".join(refused),
    ]
    return "\n\n".join(parts)


def _working(command: str) -> list[str]:
    """Return the options of a command that have Compose's meaning, each with its short form."""
    found: dict[str, str] = {}
    for option in OPTIONS:
        if option.command != command or not our_option(command, option.name):
            continue
        if str(option) not in (*OWN_MEANING, *WITHOUT_EFFECT):
            found[option.name] = max(found.get(option.name, ""), " ".join(option.names), key=len)
        elif option.short and has_own_short_form(option):
            found[option.name] = option.short
    return list(found.values())


def has_own_short_form(option: Option) -> bool:
    """Whether the short and the long name of an option of Compose are two options in `stack`."""
    return our_option(option.command, option.short) is not our_option(option.command, option.name)


def _marked(advice: str) -> str:
    return re.sub(r"'((?:stack|docker) [^']+)'", r"`\1`", as_sentence(advice))
