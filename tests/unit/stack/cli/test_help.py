"""The help of every command of the three programs is short to read on 80 columns."""

import ast
import re
from pathlib import Path

import click
import pytest

from stack.cli.commands import SECOND_SPELLINGS, without_alias
from stack.help_layout import RemedyOption, is_named, option_sections, second_spellings
from tests.support.command_reference import all_commands, command_reference
from tests.unit.stack.cli.command_line import Cli

COMMANDS = {context.command_path: context for context in all_commands()}
COLUMNS = 80
MAX_FIRST_COMMANDS = 13
MAX_UNGROUPED_OPTIONS = 10
MAX_FIRST_OPTIONS = 8
SCREEN_LINES = 60
BRIEF = ("stack deploy", "stack up")
REFUSING_MODULES = {
    "--accept": "stack/engine_api/losses.py",
    "--allow-damaged": "cluster/features/backups/rules/restore_plan.py",
    "--convert-mounts": "stack/project_files/recorded.py",
    "--depose-managers": "cluster/api/local_node.py",
    "--discard-files": "stack/features/migrate/obstacles.py",
    "--no-backup": "stack/deploy/data/volume_backups.py",
    "--overwrite": "stack/project_files/ignored_files.py",
    "--partial": "cluster/features/backups/rules/data_rollbacks.py",
    "--plain-file": "stack/cli/access/team.py",
    "--use-directory": "stack/project_files/two_places.py",
    "--use-volume": "stack/project_files/two_places.py",
}
"""Where the message is made that names each option which the help leaves to a refusal."""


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
    for path in COMMANDS.keys() - BRIEF:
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
        shown = [option for option in options if not isinstance(option, RemedyOption)]
        if path not in BRIEF:
            assert sum(map(len, option_rows(path))) == len(shown), path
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
        shown = set(re.findall(r"(?<!\S)--?\w[\w-]*", rows))
        assert not hidden & shown, f"{path}: see SectionedCommand"
        completed = {item.value for item in context.command.shell_complete(context, "-")}
        assert not hidden & completed, path
        assert shown <= completed, path


def test_no_command_is_listed_under_two_names() -> None:
    paths: dict[click.Command, str] = {}
    for path, context in COMMANDS.items():
        assert paths.setdefault(context.command, path) == path, "see SECOND_SPELLINGS"


def test_each_second_spelling_leads_to_a_listed_command() -> None:
    for spelling in SECOND_SPELLINGS:
        assert f"stack {spelling}" not in COMMANDS
        words = [word for word in without_alias(spelling.split()) if not word.startswith("-")]
        assert " ".join(["stack", *words]) in COMMANDS


@pytest.mark.parametrize("path", BRIEF)
def test_the_help_of_a_deployment_fits_on_a_screen_and_names_all_that_one_may_choose(
    path: str,
) -> None:
    text = help_of(path)
    assert len(text.splitlines()) <= SCREEN_LINES
    context = COMMANDS[path]
    rows = " ".join(row for section in option_rows(path) for row in section)
    names = set(re.findall(r"-[\w-]+", rows.replace("[no-]", "")))
    assert set(context.command.brief) <= names
    for option in context.command.params:
        if isinstance(option, click.Option):
            is_left_out = option.hidden or isinstance(option, RemedyOption)
            assert names.isdisjoint(option.opts) == is_left_out, option.opts


def test_no_help_has_an_option_that_is_ignored_or_repeats_another() -> None:
    for path in COMMANDS:
        assert not re.findall(
            r"Ignored: |^  --json|^  --no-resolve-image", help_of(path), re.MULTILINE
        ), path


def remedy_options() -> set[tuple[str, str]]:
    """Return the command and the name of each option that the help leaves to a refusal."""
    return {
        (path, option.opts[0])
        for path, context in COMMANDS.items()
        for option in context.command.params
        if isinstance(option, RemedyOption)
    }


def test_an_option_that_is_left_to_a_refusal_is_in_the_manual_and_not_in_the_help() -> None:
    manual = command_reference()
    for path, name in remedy_options():
        assert not [row for rows in option_rows(path) for row in rows if name in row.split()], path
        section = manual.partition(f"# {path}\n")[2].partition("\n#")[0]
        assert name in section, path
    assert "--preview-domain DOMAIN" in manual
    assert "Ignored: " not in manual
    assert "stack system" not in manual


def test_a_message_names_each_option_that_is_left_to_a_refusal() -> None:
    assert {name for _, name in remedy_options()} == REFUSING_MODULES.keys()
    root = Path(__file__).parents[4]
    for name, module in REFUSING_MODULES.items():
        nodes = list(ast.walk(ast.parse((root / module).read_text())))
        docstrings = [node.value for node in nodes if isinstance(node, ast.Expr)]
        calls = (node for node in nodes if isinstance(node, ast.Call))
        declared = [one.args[0] for one in calls if ast.unparse(one.func) == "click.option"]
        texts = (node for node in nodes if isinstance(node, ast.Constant))
        assert any(name in str(one.value) for one in texts if one not in (*docstrings, *declared))


@pytest.mark.parametrize(
    "command", ["services", "service ps", "service logs", "system", "system migrate"]
)
def test_a_duplicate_or_internal_command_is_not_listed_but_works(cli: Cli, command: str) -> None:
    assert f"stack {command}" not in COMMANDS
    assert cli(*command.split(), "--help").startswith(f"Usage: stack {command} ")
    listed = cli("--help") + cli("service", "--help").replace("\n  ", "\n  service ")
    assert f"\n  {command} " not in listed
