"""Prints the reference of all commands and their options, as Markdown, from click's own objects.

An option that many commands share is described once, at the top.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import chain

import click

from cluster.daemon.netd_command import netd
from cluster.daemon.stackd_command import stackd
from stack.cli.commands import SECOND_SPELLINGS
from stack.cli.root_command import cli as stack
from stack.help_layout import help_row, option_sections, second_spellings

WIDTH = 100
MANY = 4
"""So many commands must share an option before it is described at the top."""
SEVERAL = 3
"""A command refers to an earlier one with which it shares so many other options."""
HIDDEN_OPTIONS = {
    "stack version -f": "stack version --format",
    "--json": "--format json",
    "--no-resolve-image": "--resolve-image never",
    "stack service update --rollback": "stack service rollback",
}
"""The second spellings that are declared as options of their own."""
NEAR_COMMANDS = {
    "stack services": "stack status",
    "stack service ps": "stack ps",
    "stack service logs": "stack logs",
}
"""Docker's commands that the help leaves out, as a listed one answers the same question."""


def command_reference() -> str:
    """Return a section for each command, in the order of ``stack --help``, then the daemons."""
    found = all_commands()
    uses = Counter(record for context in found for record in _options(context))
    shared = [record for record, count in uses.items() if count >= MANY]
    head = f"## Common options\n\n{_fenced(_table(shared))}"
    sections = (_section(context, shared, found[1:at]) for at, context in enumerate(found))
    return "\n\n".join([head, *sections, _second_spellings(found)])


def all_commands() -> list[click.Context]:
    """Return a context for each command and group that the help of the three programs lists."""
    programs = {"stack": stack, "stackd": stackd, "stack-netd": netd}
    return [context for name, program in programs.items() for context in _commands(name, program)]


def _second_spellings(contexts: list[click.Context]) -> str:
    names = {f"stack {other}": f"stack {name}" for other, name in SECOND_SPELLINGS.items()}
    lines = [
        "## Second spellings",
        "",
        "These names come from Docker and Compose. They work, but help and completion do not list",
        "them.",
        "",
        "| second spelling | name |",
        "|---|---|",
        *(f"| `{other}` | `{name}` |" for other, name in (names | HIDDEN_OPTIONS).items()),
        "",
        "These commands of Docker answer the same question as a listed one, in Docker's form. Each",
        "has its own `--help`.",
        "",
        "| Docker's command | listed command |",
        "|---|---|",
        *(f"| `{other}` | `{name}` |" for other, name in NEAR_COMMANDS.items()),
        "",
        "| second spelling | option | commands |",
        "|---|---|---|",
    ]
    commands = defaultdict(list)
    for context in contexts:
        for option in chain.from_iterable(option_sections(context).values()):
            for pair in second_spellings(option).items():
                commands[pair].append(f"`{context.command_path.removeprefix('stack ')}`")
    for (other, name), paths in commands.items():
        lines.append(f"| `{other}` | `{name}` | {', '.join(paths)} |")
    return "\n".join(lines)


def _commands(name: str, command: click.Command) -> Iterator[click.Context]:
    """Yield the context of a command and those of all below it."""
    yield from _below(
        click.Context(command, info_name=name, terminal_width=WIDTH, **command.context_settings)
    )


def _below(context: click.Context) -> Iterator[click.Context]:
    yield context
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            command = context.command.get_command(context, name)
            assert command is not None
            if command.hidden:
                continue
            yield from _below(
                click.Context(
                    command,
                    info_name=name,
                    parent=context,
                    terminal_width=WIDTH,
                    **command.context_settings,
                )
            )


def _options(context: click.Context) -> list[tuple[str, str]]:
    """Return names and description of each option but --help and --version."""
    sections = option_sections(context).values()
    return [record for options in sections for record in _records(context, options)]


def _records(context: click.Context, options: list[click.Option]) -> list[tuple[str, str]]:
    records = []
    for option in options:
        if {"--help", "--version"}.isdisjoint(option.opts):
            names, text = help_row(context, option)
            variable = f"  [${option.envvar}]" if option.envvar else ""
            records.append((names, text + variable))
    return records


def _section(
    context: click.Context, shared: list[tuple[str, str]], earlier: list[click.Context]
) -> str:
    command = context.command
    if command is stack:
        return f"## stack\n\n{_fenced(click.Context(stack, info_name='stack', terminal_width=78).get_help())}"
    formatter = click.HelpFormatter(width=WIDTH)
    formatter.write(f"{context.command_path} {' '.join(command.collect_usage_pieces(context))}\n")
    command.format_help_text(context, formatter)
    options = _options(context)
    own = [record for record in options if record not in shared]
    common = {other.command_path: [r for r in _options(other) if r in own] for other in earlier}
    similar, same = max(common.items(), key=lambda item: len(item[1]), default=("", []))
    if len(same) < SEVERAL:
        same = []
    sections = option_sections(context)
    for heading, members in sections.items():
        records = _records(context, members)
        if records:
            formatter.write(f"\n{heading}:\n" if len(sections) > 1 else "\n")
        if described := [record for record in records if record not in (*shared, *same)]:
            formatter.write(_table(described))
        if repeated := [record for record in records if record in same]:
            formatter.write(f"  As for '{similar}': {_names(repeated)}\n")
        if also := [record for record in records if record in shared]:
            formatter.write(f"  Common options: {_names(also)}\n")
    if isinstance(command, click.Group):
        names = (one.info_name for one in _below(context) if one.parent is context)
        formatter.write(f"\n  Commands: {', '.join(names)}\n")
    command.format_epilog(context, formatter)
    is_below_a_group = context.parent is not None and context.parent.parent is not None
    return f"{'###' if is_below_a_group else '##'} {context.command_path}\n\n{_fenced(formatter.getvalue())}"


def _names(records: list[tuple[str, str]]) -> str:
    """List options by their first long name, or else by their short one."""
    long_first = (re.findall(r"--[\w-]+", names) + names.split() for names, _ in records)
    return ", ".join(names[0] for names in long_first)


def _table(records: list[tuple[str, str]]) -> str:
    formatter = click.HelpFormatter(width=WIDTH)
    with formatter.indentation():
        formatter.write_dl(records)
    return formatter.getvalue()


def _fenced(text: str) -> str:
    lines = "\n".join(line.rstrip() for line in text.strip("\n").splitlines())
    lines = re.sub(r"\n{3,}", "\n\n", lines)
    return f"```text\n{lines}\n```"
