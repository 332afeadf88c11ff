"""Declares the options with which a user accepts a loss, and prints the command that does so.

`stack.engine_api.losses` defines losses and consent. A command's clients send its consent with each
change (`command_context.new_client`), so no function passes these options on.
"""

from collections.abc import Sequence
from typing import Final

import click

from stack.console.command_context import ACCEPTED_NAMES, ARGUMENTS, PROTECTS_DATA, command_with
from stack.engine_api.losses import Loss, accept_options
from stack.help_layout import RemedyOption

_TAKES_LAST: Final = "stack.takes_accept_last"
"""The key in click's `meta` for whether the options may follow the command's arguments."""

_WITH_VALUES: Final = ("--args", "--build-arg", "--env-add", "--health-cmd", "--label-add")
"""These options may carry a secret, so no error repeats a command that has one of them."""


def _keep_names(ctx: click.Context, _option: object, names: tuple[str, ...]) -> None:
    ctx.meta[ACCEPTED_NAMES] = (*ctx.meta.get(ACCEPTED_NAMES, ()), *names)
    ctx.meta.setdefault(_TAKES_LAST, ctx.allow_interspersed_args)


def _keep_protection(ctx: click.Context, _option: object, protects: bool | None) -> None:  # noqa: FBT001
    if protects is not None:
        ctx.meta[PROTECTS_DATA] = protects


accept_option = click.option(
    "--accept",
    cls=RemedyOption,
    multiple=True,
    metavar="NAME",
    callback=_keep_names,
    expose_value=False,
    help="Make the change although it takes away or opens this volume, port, domain, variable or "
    "path; the refusal prints the name. Repeatable.",
)

protect_data_option = click.option(
    "--protect-data/--no-protect-data",
    default=None,
    callback=_keep_protection,
    expose_value=False,
    help="With --no-protect-data, accept every loss of data or backups, as for a throwaway stack. "
    "It opens no port and removes no password.",
)


def insists_on_protection(ctx: click.Context) -> bool:
    """Whether the command line says ``--protect-data``, although that is the default."""
    return ctx.meta.get(PROTECTS_DATA) is True


def way_past(ctx: click.Context, losses: Sequence[Loss]) -> str:
    """Return the sentence with the whole command that accepts some losses."""
    options = accept_options(losses)
    if ACCEPTED_NAMES not in ctx.meta:  # the command lacks the option
        return f"nothing was changed; if this is intended, first run `stack deploy {options}`"
    arguments: list[str] = ctx.meta[ARGUMENTS]
    if not ctx.meta[_TAKES_LAST] or any(word.startswith(_WITH_VALUES) for word in arguments):
        return f"nothing was changed; if this is intended, run the command again with {options}"
    return f"nothing was changed; if this is intended, run:\n  {command_with(options)}"
