"""Defines the arguments that several commands of ``stack backup`` share."""

from collections.abc import Callable

import click

volumes_argument = click.argument("names", nargs=-1, required=True, metavar="VOLUME...")


def id_option(text: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return the option --id with `text` as its help."""

    def check(_context: click.Context, _option: click.Parameter, value: str | None) -> str:
        if value is not None and not value.isalnum():  # an empty ID must not mean all backups
            raise click.BadParameter(f"{value!r} is not an ID from 'stack backup ls'")
        return value or ""

    return click.option("--id", "backup_id", metavar="ID", callback=check, help=text)
