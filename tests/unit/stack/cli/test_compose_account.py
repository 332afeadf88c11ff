"""Each command and option of Docker Compose works, or is refused with the way to do it here."""

import json
import re
from pathlib import Path
from typing import Any

import click
import pytest

from stack.cli.compose_advice import (
    ANY_COMMAND,
    REFUSED_COMMANDS,
    REFUSED_OPTIONS,
    advice_for_option,
)
from stack.cli.root_command import cli as stack
from stack.engine_api.wording import as_sentence
from stack.version import package_version
from tests.compat.compose_account import (
    COMMANDS,
    OPTIONS,
    OWN_MEANING,
    WITHOUT_EFFECT,
    has_own_short_form,
    our_command,
    our_option,
)
from tests.unit.stack.cli.command_line import DEPLOY, Cli
from tests.unit.stack.engine_server import Failure

OF_OUR_COMMANDS = [option for option in OPTIONS if our_command(option.command)]
UP = ("up", "-d", "--stable", "0")


def test_each_command_exists_or_is_refused(cli: Cli) -> None:
    cli(*DEPLOY)
    for command in COMMANDS:
        if not our_command(command):
            assert cli(*command.split(), "web", code=2) == ""
            assert as_sentence(REFUSED_COMMANDS[command.split()[0]]) in cli.err
            assert cli.engine.requests == []


def test_each_option_is_declared_or_refused(cli: Cli) -> None:
    cli(*DEPLOY)
    unaccounted = []
    for option in OF_OUR_COMMANDS:
        for name in option.names:
            if our_option(option.command, name):
                continue
            advice = advice_for_option(option.command, name)
            if not advice:
                unaccounted.append(f"{option.command} {name}")
                continue
            value = ["1"] if option.takes_value else []
            last = "web" if option.command else "down"
            assert cli(*option.command.split(), name, *value, last, code=2) == ""
            assert cli.err.startswith(f"error: No such option '{name}'. {as_sentence(advice)}")
            assert cli.engine.requests == []
    assert unaccounted == []


def test_a_declared_option_takes_a_value_if_it_does_in_compose() -> None:
    different = []
    for option in OF_OUR_COMMANDS:
        for name in option.names:
            ours = our_option(option.command, name)
            if ours and ours.is_flag == option.takes_value:
                different.append(f"{option.command} {name}")
    assert different == []


def test_a_short_form_that_is_another_option_here_is_explained() -> None:
    apart = {str(one) for one in OF_OUR_COMMANDS if one.short and has_own_short_form(one)}
    assert apart - OWN_MEANING.keys() == set()


def test_the_tables_have_no_row_that_is_out_of_date() -> None:
    assert [name for name in REFUSED_COMMANDS if our_command(name) or name not in COMMANDS] == []
    known = {(option.command, name) for option in OPTIONS for name in option.names}
    for command in REFUSED_OPTIONS.keys() - {ANY_COMMAND}:
        for name in " ".join(REFUSED_OPTIONS[command]).split():
            assert (command, name) in known
            assert not our_option(command, name), f"{command} {name} works"
    declared = {str(one) for one in OPTIONS if our_option(one.command, one.name)}
    declared.update(filter(our_command, COMMANDS))
    assert {*OWN_MEANING, *WITHOUT_EFFECT} <= declared


def test_advice_is_one_sentence_with_commands_and_options_that_exist() -> None:
    of_options = [advice for rows in REFUSED_OPTIONS.values() for advice in rows.values()]
    for advice in (*REFUSED_COMMANDS.values(), *of_options):
        assert ". " not in advice
        lines = re.findall(r"'stack ([^']+)'", advice)
        assert lines or "'docker compose'" in advice, advice
        for line in lines:
            assert_exists(line)


def assert_exists(line: str) -> None:
    command: click.Command | None = stack
    for word in line.split():
        assert command is not None, line
        if word.startswith("-"):
            assert any(word in one.opts for one in command.params), line
        elif isinstance(command, click.Group):
            command = command.get_command(click.Context(command), word)
    assert command is not None, line


@pytest.mark.parametrize(
    "line",
    [
        "deploy --pull",
        "deploy --prun",
        "up --remove-orphan",
        "down --volume",
        "node rm --forc",
        "rm --ye",
    ],
)
def test_a_destructive_option_is_never_suggested(cli: Cli, line: str) -> None:
    cli(*line.split(), code=2)
    assert not re.search("'--(prune|remove-orphans|volumes|force|yes)'", cli.err)


def test_a_harmless_option_is_suggested(cli: Cli) -> None:
    cli("deploy", "--atomik", code=2)
    assert "Did you mean '--atomic'" in cli.err


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("deploy", 10),
        ("up -d", 0),
        ("down", 2),
        ("rm shop", 2),
        ("service rm web", 2),
        ("run web", 2),
    ],
)
def test_dry_run_before_the_command_changes_nothing(cli: Cli, line: str, code: int) -> None:
    cli(*DEPLOY)
    Path("docker-compose.yml").write_text("services: {web: {image: other}}")
    before = json.dumps(cli.engine.services)
    cli("--dry-run", *line.split(), code=code)
    assert json.dumps(cli.engine.services) == before


def test_the_options_of_scripts_are_accepted(cli: Cli) -> None:
    options = ("--ansi", "never", "--parallel", "1", "--compatibility")
    assert "shop_web" in cli(*options, "--progress", "plain", *UP)
    cli("down")
    assert cli("--progress", "quiet", *UP) == ""
    assert json.loads(cli("--progress", "json", *UP).splitlines()[-1])["result"] == "converged"


def test_ansi_decides_about_colours(cli: Cli) -> None:
    cli("--ansi", "always", "ps", code=1)
    assert "\x1b[31merror:" in cli.err
    cli("ps", code=1)
    assert "\x1b" not in cli.err


def test_the_project_directory_chooses_the_project(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir("..")
    cli("--project-directory", "shop", *UP)
    assert "shop_web" in cli("--project-directory", "shop", "ps", "web")


def test_ls_filters_by_name(cli: Cli) -> None:
    cli(*UP)
    cli("-p", "blog", *UP)
    assert cli("ls", "-a", "-q", "--filter", "name=^sh") == "shop\n"
    cli("ls", "--filter", "name=(", code=2)
    cli("ls", "--filter", "label=a", code=2)


def test_version_has_the_forms_of_compose(cli: Cli) -> None:
    assert cli("version", "--format", "pretty") == cli("version")
    assert json.loads(cli("version", "-f", "json"))[0]["Name"] == "stack"
    cli.host += ".missing"
    assert cli("version", "--short") == f"{package_version()}\n"


def test_pull_has_the_options_of_compose(cli: Cli) -> None:
    services = "{web: {image: i, depends_on: [db]}, db: {image: j}}"
    Path("docker-compose.yml").write_text(f"services: {services}")
    cli("pull", "--include-deps", "web")
    assert "shop_db: j" in cli.err
    cli("pull", "-q", "--ignore-buildable")
    assert cli.err == ""
    cli(*UP)
    cli.engine.digests["i:latest"] = "sha256:" + "b" * 64
    cli("pull", "--policy", "missing", "web")
    assert "b" * 64 not in cli.err
    cli("pull", "web")
    assert "b" * 64 in cli.err


def test_pull_can_ignore_a_missing_image(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    answer = cli.engine.answer

    def lacking(method: str, path: str, *rest: Any) -> Any:
        if "/distribution/" in path:
            raise Failure(404, "manifest unknown")
        return answer(method, path, *rest)

    monkeypatch.setattr(cli.engine, "answer", lacking)
    cli("pull", code=1)
    cli("pull", "--ignore-pull-failures")
    assert cli.err.startswith("warning: ")
    cli.host += ".missing"
    cli("pull", "--ignore-pull-failures", code=1)


def test_config_can_leave_env_files_unread(cli: Cli) -> None:
    Path("docker-compose.yml").write_text("services: {web: {image: i, env_file: web.env}}")
    Path("web.env").write_text("WORD=hush")
    assert "hush" in cli("config")
    assert "hush" not in cli("config", "--no-env-resolution")
    assert "web.env" in cli.out
