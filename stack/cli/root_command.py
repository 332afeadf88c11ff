"""Declares ``stack`` itself: its options, and a group of click that imports commands on demand.

`stack.cli.commands` has the table of the commands, and `stack.cli.main` runs the group.
"""

from typing import Any

import click
lazy from click.shell_completion import CompletionItem

from stack.cli.commands import (
    EPILOG,
    HELP,
    SECTIONS,
    UNLISTED,
    import_command,
    without_alias,
)
from stack.cli.former_names import renaming_of
from stack.console.command_context import ARGUMENTS, add_server_notes
from stack.console.terminal import ANSI_CHOICES, say, use_ansi
from stack.errors import StackError, Unaccepted
from stack.help_layout import SectionedGroup
lazy from stack.cli.deployments.single_service import request_from_files
lazy from stack.cli.name_completion import complete_contexts, complete_names  # slow to import
lazy from stack.cli.suggestions import IN_GROUPS, suggest  # only errors need the tables
lazy from stack.console.consent import way_past  # `stack --help` does not need it
lazy from stack.engine.client import EngineClient
lazy from stack.engine.payloads import Json
lazy from stack.engine_api.wording import as_sentence
lazy from stack.features.run.request import ServiceOfFiles
lazy from stack.version import package_version  # slow to import

_PROJECT_COMMANDS = ("down", "stop", "start", "restart", "pull")


class RootGroup(SectionedGroup):
    """The command ``stack``, which imports its commands on use."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 (click's signature)
        """The names in the order of the table."""
        return [name for rows in SECTIONS.values() for name in rows]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command."""
        command = import_command(cmd_name)
        if command and ctx.resilient_parsing:  # for a completion
            complete_names(command)
        return command

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the command line, and keep it for errors that repeat it."""
        ctx.meta[ARGUMENTS] = list(args)
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command to run. The error for an unknown one says what to use instead."""
        name, *rest = without_alias(args)
        if ctx.resilient_parsing:
            return super().resolve_command(ctx, [name, *rest])
        if renaming := renaming_of(args):
            ctx.fail(renaming)
        if name == "proxy" and _lacks_subcommand(rest):
            rest.insert(0, "status")
        self._refuse_unknown(ctx, name, rest)
        if name in _PROJECT_COMMANDS and {"-c", "-f", "-p"} & {*rest}:
            ctx.fail(f"Name the project before the command: stack -f FILE -p STACK {name}")
        if ctx.params.get("dry_run"):  # a command without this option refuses it
            rest.insert(0, "--dry-run")
        return super().resolve_command(ctx, [name, *rest])

    def _refuse_unknown(self, ctx: click.Context, name: str, rest: list[str]) -> None:
        """Fail with advice if a command does not exist, or the one that `rest` names in a group."""
        command = import_command(name)
        if command is None and not name.startswith("-"):
            advice = suggest(name, [*self.list_commands(ctx), *UNLISTED])
            ctx.fail(f"No such command {name!r}. {advice}".rstrip())
        if not isinstance(command, click.Group) or not rest or rest[0] in command.commands:
            return
        if hint := IN_GROUPS.get((name, rest[0])):
            ctx.fail(f"No such command '{name} {rest[0]}'. {as_sentence(hint)}")

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command; add to its error which server was asked, if that may matter."""
        try:
            return super().invoke(ctx)
        except Unaccepted as error:
            error.add_note(way_past(ctx, error.losses))
            raise
        except StackError as error:
            add_server_notes(error, ctx)
            raise

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete command names without importing the commands."""
        found = [
            CompletionItem(name, help=row.summary)
            for rows in SECTIONS.values()
            for name, row in rows.items()
            if name.startswith(incomplete)
        ]
        return [*found, *click.Command.shell_complete(self, ctx, incomplete)]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        """List the commands in sections, without importing them."""
        column = max(len(name) for rows in SECTIONS.values() for name in rows)
        for title, rows in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl(
                    [(name.ljust(column), row.summary) for name, row in rows.items()]
                )


def _lacks_subcommand(words: list[str]) -> bool:
    """Whether the words after a group's name neither name a command nor ask for help."""
    if not words:
        return True
    return words[0].startswith("-") and words[0] not in ("--help", "-h")


def _complete_contexts(_ctx: object, _param: object, incomplete: str) -> list[CompletionItem]:
    return complete_contexts(incomplete)


def _request_from_files(client: EngineClient, service: ServiceOfFiles) -> Json:
    return request_from_files(client, service)


def _print_version(ctx: click.Context, param: object, value: bool) -> None:  # noqa: ARG001, FBT001
    if value and not ctx.resilient_parsing:
        say(f"stack, version {package_version()}")
        ctx.exit()


@click.group(
    "stack",
    cls=RootGroup,
    sections={
        "Options": "--host --context --token-file",
        "Options as in Docker Compose": (
            "--project-name --file --env-file --profile --project-directory"
            " --dry-run --ansi --progress"
        ),
    },
    help=HELP,
    epilog=EPILOG,
)
@click.option(
    "-H",
    "--host",
    metavar="ADDRESS",
    help="Cluster to connect to: ssh://user@host, tcp://address:port or unix:///path. Default: "
    "that of a remote token, else $DOCKER_HOST or $DOCKER_CONTEXT, else the cluster that 'stack "
    "node add' or 'stack cluster use' has saved, else Docker's current context, else this machine.",
)
@click.option(
    "--context",
    default="",
    metavar="NAME",
    shell_complete=_complete_contexts,
    help="Docker context to connect to, in place of --host.",
)
@click.option(
    "--token-file",
    type=click.Path(exists=True, dir_okay=False),
    metavar="FILE",
    help="File with a deploy token to authenticate with. Default: $STACK_TOKEN.",
)
@click.option("-p", "--project-name", metavar="STACK", help="Stack name (Compose's project name).")
@click.option("-f", "--file", multiple=True, metavar="FILE", help="Compose file. Repeatable.")
@click.option("--env-file", multiple=True, metavar="FILE", help="Replaces .env. Repeatable.")
@click.option("--profile", multiple=True, metavar="NAME", help="Profile to enable. Repeatable.")
@click.option(
    "--project-directory", metavar="DIRECTORY", help="Base directory of relative paths and of .env."
)
@click.option("--dry-run", is_flag=True, help="The same as --dry-run after the command.")
@click.option(
    "--ansi",
    type=click.Choice(ANSI_CHOICES),
    default="auto",
    callback=lambda _ctx, _param, choice: use_ansi(choice),
    expose_value=False,
    help="When to print colours; never also turns off live views.",
)
@click.option(
    "--progress",
    type=click.Choice(["auto", "tty", "plain", "json", "quiet"]),
    help="Default of --output in deployments; quiet prints only problems. With tty, which is auto "
    "there, or plain, builds print their logs.",
)
# Scripts for Compose have these two, and neither has anything to change here.
@click.option("--parallel", type=int, hidden=True, expose_value=False)
@click.option("--compatibility", is_flag=True, hidden=True, expose_value=False)
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_print_version,
    help="Show the version and exit.",
)
def cli(**_options: object) -> None:
    """The options of ``stack`` itself, which `command_context` reads; `HELP` is its description."""
    click.get_current_context().obj = _request_from_files  # for `stack.features.run.request`
