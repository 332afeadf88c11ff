"""``stack`` as a command of click, which imports its subcommands on use.

`stack.cli.commands` declares it. `stack.cli.main` runs it for command lines that need click.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import click

from stack.cli.command_context import running_command
from stack.cli.commands import SECTIONS, import_command, root, set_target, without_alias
from stack.cli.root_help import help_text
from stack.cli.terminal import RED, harmless, paint

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


class RootGroup(click.Group):
    """The command ``stack``, which imports its commands on use."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 (click's signature)
        """The names in the order of the table."""
        return [name for rows in SECTIONS.values() for name in rows]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command."""
        declared = import_command(cmd_name)
        if declared is None:
            return None
        command: click.Command = declared.as_click()
        if ctx.resilient_parsing:  # for a completion
            from stack.cli.name_completion import complete_names

            given = ctx.params  # the function of the group does not run
            set_target(ctx, given.get("host"), given.get("context"), given.get("token_file"))
            complete_names(command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command to run. The error for an unknown one says what to use instead."""
        name, *rest = args = without_alias(args)
        known = self.list_commands(ctx)
        if name not in known and not name.startswith("-") and not ctx.resilient_parsing:
            from stack.cli.suggestions import suggest

            hint = suggest(name, known)
            ctx.fail(f"No such command {name!r}.{hint and f' {hint}'}")
        if rest and not ctx.resilient_parsing:
            from stack.cli.suggestions import IN_GROUPS, sentence

            if hint := IN_GROUPS.get((name, rest[0]), ""):
                ctx.fail(f"No such command '{name} {rest[0]}'. {sentence(hint)}")
        return super().resolve_command(ctx, [name, *rest])

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command."""
        with running_command():
            return super().invoke(ctx)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete command names without importing the commands."""
        from click.shell_completion import CompletionItem

        found = [
            CompletionItem(name, help=row[1])
            for rows in SECTIONS.values()
            for name, row in rows.items()
            if name.startswith(incomplete)
        ]
        return [*found, *click.Command.shell_complete(self, ctx, incomplete)]

    def get_help(self, ctx: click.Context) -> str:  # noqa: ARG002
        """Return the help, which is the same without click."""
        return help_text()


cli = RootGroup(**root.click_settings())


def run_with_click(arguments: list[str]) -> int:
    """Parse and run a command line; return its exit code."""
    try:
        code = cli.main(args=arguments, prog_name="stack", standalone_mode=False)
    except Exception as error:  # noqa: BLE001 (`exit_code_of` raises what is not click's)
        return exit_code_of(error)
    except SystemExit:  # click raises it for a broken pipe
        raise BrokenPipeError from None
    return code if isinstance(code, int) else 0  # click returns the code of ctx.exit()


def exit_code_of(error: Exception) -> int:
    """Print an error of click and return its exit code; raise any other."""
    match error:
        case click.exceptions.Exit():
            return error.exit_code
        case click.ClickException():
            return _usage_error(error)
        case click.Abort():
            raise KeyboardInterrupt from None
        case _:
            raise error


def _usage_error(error: click.ClickException) -> int:
    context = getattr(error, "ctx", None)
    if context and error.message == context.get_help():  # a group without a command
        sys.stderr.write(f"{error.message}\n")
        return error.exit_code
    hint = f" (see '{context.command_path} --help')" if context else ""
    mark = paint("error:", RED, err=True)
    sys.stderr.write(harmless(f"{mark} {error.format_message()}{hint}\n", err=True))
    return error.exit_code
