"""The help of every command of the three programs is short to read on 80 columns."""

import re

import click

from stack.cli.commands import SECOND_SPELLINGS, without_alias
from stack.help_layout import is_named, option_sections, second_spellings
from tests.support.command_reference import all_commands

COMMANDS = {context.command_path: context for context in all_commands()}
COLUMNS = 80
MAX_FIRST_COMMANDS = 13
MAX_UNGROUPED_OPTIONS = 10
MAX_FIRST_OPTIONS = 8


def help_of(path: str) -> str:
    context = COMMANDS[path]
    formatter = click.HelpFormatter(width=COLUMNS - 2)  # click leaves this margin
    context.command.format_help(context, formatter)
    return formatter.getvalue()


def rows_of(path: str) -> dict[str, list[str]]:
    """Return the first column of each section of the help, by its heading."""
    sections = re.findall(r"^(\S.*):\n((?: .*\n)+)", help_of(path), re.MULTILINE)
    first_column = re.compile(r"^  (\S+(?: \S+)*)", re.MULTILINE)
    return {heading: first_column.findall(text) for heading, text in sections}


def option_rows(path: str) -> list[list[str]]:
    return [rows for rows in rows_of(path).values() if rows[0].startswith("-")]


def test_the_help_of_stack_begins_with_few_commands() -> None:
    sections = list(rows_of("stack").values())
    assert sections[0][0] == "deploy"
    assert len(sections[0]) <= MAX_FIRST_COMMANDS
    root = COMMANDS["stack"]
    names = root.command.list_commands(root)
    assert [row for rows in sections for row in rows][: len(names)] == names


def test_the_first_dozen_commands_lead_to_the_doctor() -> None:
    dozen = help_of("stack").partition("\nCommands:\n")[2].splitlines()[:12]
    assert [row.split()[0] for row in dozen if "'cluster doctor'" in row] == ["cluster"]
    assert "doctor" in rows_of("stack cluster")["Commands"]


def test_many_options_are_grouped_and_few_come_first() -> None:
    for path in COMMANDS:
        sections = option_rows(path)
        if sum(map(len, sections)) > MAX_UNGROUPED_OPTIONS:
            assert len(sections[0]) <= MAX_FIRST_OPTIONS, f"{path}: see SectionedCommand"
            assert len(sections[-1]) <= MAX_FIRST_OPTIONS, f"{path}: put the rest into sections"


def test_sections_name_options_that_exist() -> None:
    for path, context in COMMANDS.items():
        assert all(option_sections(context).values()), f"{path} has an empty section"
        for pattern in " ".join(getattr(context.command, "sections", {}).values()).split():
            assert any(is_named(option, pattern) for option in context.command.params), path


def test_each_option_is_described_once() -> None:
    for path, context in COMMANDS.items():
        options = [
            option
            for option in context.command.get_params(context)
            if isinstance(option, click.Option) and not option.hidden
        ]
        assert sum(map(len, option_rows(path))) == len(options), path
        assert all(option.help for option in options), path


def test_no_summary_is_cut_off() -> None:
    for path in COMMANDS:
        commands = help_of(path).partition("\nCommands:\n")[2]
        assert not re.findall(r".*\.\.\.$", commands, re.MULTILINE), path


def test_no_line_is_wider_than_the_terminal() -> None:
    lines = (line for path in COMMANDS for line in help_of(path).splitlines())
    assert [line for line in lines if len(line) > COLUMNS] == []


def test_help_and_completion_have_no_second_spelling_of_an_option() -> None:
    for path, context in COMMANDS.items():
        hidden = {name for option in context.command.params for name in second_spellings(option)}
        rows = " ".join(row for section in option_rows(path) for row in section)
        shown = set(re.findall(r"(?<!\S)-[\w-]+", rows))
        assert not hidden & shown, f"{path}: see SectionedCommand"
        assert {item.value for item in context.command.shell_complete(context, "-")} == shown, path


def test_no_command_is_listed_under_two_names() -> None:
    paths: dict[click.Command, str] = {}
    for path, context in COMMANDS.items():
        assert paths.setdefault(context.command, path) == path, "see SECOND_SPELLINGS"


def test_each_second_spelling_leads_to_a_listed_command() -> None:
    for spelling in SECOND_SPELLINGS:
        assert f"stack {spelling}" not in COMMANDS
        words = [word for word in without_alias(spelling.split()) if not word.startswith("-")]
        assert " ".join(["stack", *words]) in COMMANDS
