"""Declares the usual kinds of options, and bundles options into one argument of a command."""

import functools
from collections.abc import Callable, Collection
from typing import Any

import click

Function = Callable[..., Any]
Decorator = Callable[[Function], Function]


def option_group(name: str, kind: Function, *options: Decorator) -> Decorator:
    """Return several options as one decorator.

    Args:
        name: the argument of the command that gets the values.
        kind: makes that argument of the values, which have the names of their options.
        options: results of ``click.option``.
    """

    def with_options(function: Function) -> Function:
        for option in reversed(options):
            function = option(function)
        return function

    def add(command: Function) -> Function:
        @functools.wraps(command)
        def run(*arguments: Any, **values: Any) -> Any:
            # A throwaway command with only these options tells which names click gives them.
            keys = {str(one.name) for one in click.command(with_options(lambda: None)).params}
            made = kind(**{key: values.pop(key) for key in keys})
            return command(*arguments, **{name: made}, **values)

        return with_options(run)

    return add


def choice_option(flag: str, choices: Collection[str], text: str, name: str = "") -> Decorator:
    """Return an option whose default is the first of its choices."""
    kind = click.Choice(choices)
    first = next(iter(choices))
    return click.option(flag, *name.split(), type=kind, default=first, show_default=True, help=text)


def text_option(usage: str, text: str, name: str = "") -> Decorator:
    """Return an option whose value is "" unless it is given.

    `usage` is as the help shows it, "-o, --out FILE". `name` is that of the command's argument.
    """
    *flags, metavar = usage.replace(",", "").split()
    return click.option(*flags, *name.split(), default="", metavar=metavar, help=text)


def repeated_option(
    usage: str, text: str, name: str = "", *, cls: type[click.Option] = click.Option
) -> Decorator:
    """Return an option with a value for each time that it is given; see `text_option`."""
    *flags, metavar = usage.replace(",", "").split()
    return click.option(*flags, *name.split(), cls=cls, multiple=True, metavar=metavar, help=text)


def default_flag(flags: str, behaviour: str) -> Decorator:
    """Return a hidden flag of Compose, such as "-a, --all", that asks for what happens anyway."""
    names = flags.split(", ")
    return click.option(
        *names, is_flag=True, hidden=True, expose_value=False, help=f"Ignored: {behaviour}."
    )
