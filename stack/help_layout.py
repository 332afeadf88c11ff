"""Lays out the help of commands with many options, for ``stack`` and for ``stackd``.

A section is a heading with some options below it. An option's first short name and its first long
name are shown. Its other names are second spellings: they work, but help and completion omit them.

The help shows what a reader chooses from. A hidden option is ignored or repeats another one. The
manual's list of commands and the completion also have each `RemedyOption`, and the options that a
command's help only names.
"""

import re
from collections.abc import Mapping
from itertools import chain
from typing import Any
lazy from textwrap import wrap

import click
lazy from click.shell_completion import CompletionItem


class RemedyOption(click.Option):
    """An option that only a refusal calls for. The refusal names it, so the help does not."""

    def get_help_record(self, ctx: click.Context) -> None:
        """Give the help no row."""


class SectionedCommand(click.Command):
    """A command whose help has sections, and no second spellings.

    Args:
        sections: the names of the options below each heading, in order and separated by spaces.
            "--dns*" stands for all names that begin with "--dns". An option goes to the first
            section that names it, or else to a last section for the rest.
        brief: the options that the help describes, if they are too many for a screen. They make
            one section, and the others are only named. `sections` then serves the manual alone.
    """

    def __init__(
        self,
        *arguments: Any,
        sections: Mapping[str, str] | None = None,
        brief: str = "",
        **settings: Any,
    ) -> None:
        super().__init__(*arguments, **settings)
        self.sections = sections or {}
        self.brief = brief.split()

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write each section, or the brief form."""
        sections = {
            heading: [option for option in options if not isinstance(option, RemedyOption)]
            for heading, options in option_sections(ctx).items()
        }
        if self.brief:
            self._format_briefly(ctx, formatter, list(chain.from_iterable(sections.values())))
            return
        for heading, options in sections.items():
            if options:
                with formatter.section(heading):
                    formatter.write_dl([help_row(ctx, option) for option in options])

    def _format_briefly(
        self, ctx: click.Context, formatter: click.HelpFormatter, options: list[click.Option]
    ) -> None:
        described = [one for name in self.brief for one in options if name in one.opts]
        with formatter.section("Options"):
            formatter.write_dl([help_row(ctx, option) for option in described])
        others = (one for one in options if one not in described and "--help" not in one.opts)
        names = ", ".join(map(_name_in_list, others))
        width = formatter.width - formatter.indent_increment
        with formatter.section("More options, described in docs/reference/commands.md"):
            for line in wrap(names, width, break_on_hyphens=False):
                formatter.write(f"{'':{formatter.current_indent}}{line}\n")

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete the names of options, except for second spellings."""
        hidden = {name for option in self.params for name in second_spellings(option)}
        items = super().shell_complete(ctx, incomplete)
        return [item for item in items if item.value not in hidden]


class SectionedGroup(SectionedCommand, click.Group):
    """A group whose help has its commands first, and then the sections of its options."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the commands and the options."""
        self.format_commands(ctx, formatter)
        super().format_options(ctx, formatter)


def option_sections(ctx: click.Context) -> dict[str, list[click.Option]]:
    """Return the options of any command that are not hidden, by their headings."""
    declared = ctx.command.sections if isinstance(ctx.command, SectionedCommand) else {}
    rest = [
        option
        for option in ctx.command.get_params(ctx)
        if isinstance(option, click.Option) and not option.hidden
    ]
    sections: dict[str, list[click.Option]] = {heading: [] for heading in declared}
    for heading, patterns in declared.items():
        for pattern in patterns.split():
            sections[heading] += [option for option in rest if is_named(option, pattern)]
            rest = [option for option in rest if option not in sections[heading]]
    sections["Other options" if declared else "Options"] = rest
    return sections


def is_named(option: click.Parameter, pattern: str) -> bool:
    """Whether a word of a section's declaration means this option."""
    if pattern.endswith("*"):
        return any(name.startswith(pattern.removesuffix("*")) for name in option.opts)
    return pattern in option.opts


def help_row(ctx: click.Context, option: click.Option) -> tuple[str, str]:
    """Return the names and the description of an option that is not hidden."""
    row = click.Option.get_help_record(option, ctx)  # also of a `RemedyOption`
    assert row is not None
    names, description = row
    hidden = second_spellings(option)
    names = re.sub(r", (-[\w-]+)", lambda listed: "" if listed[1] in hidden else listed[0], names)
    return names, description


def second_spellings(option: click.Parameter) -> dict[str, str]:
    """Return the second spellings of an option, each with the name that the help shows instead."""
    long_names = [name for name in option.opts if name.startswith("--")]
    short_names = [name for name in option.opts if name not in long_names]
    return {name: names[0] for names in (short_names, long_names) for name in names[1:]}


def _name_in_list(option: click.Option) -> str:
    """Return an option's first long name, or else its short one; both names of a switch."""
    name = next((one for one in option.opts if one.startswith("--")), option.opts[0])
    return f"--[no-]{name.removeprefix('--')}" if option.secondary_opts else name
