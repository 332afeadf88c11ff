"""What the reference lists as working of Docker Compose has a run against a real manager."""

import ast
import re
import shlex
from collections.abc import Iterator

from tests.compat.compose_account import our_command, our_option
from tools.lab.host import ROOT

REFERENCE = ROOT / "docs/reference/compose-commands.md"
RUNS = ROOT / "tests/e2e/compose/test_every_option.py"


def listed() -> Iterator[list[str]]:
    """Yield the spellings of each working command and option, such as "up -d" and "up --detach"."""
    table = REFERENCE.read_text().partition("## What works")[2].partition("##")[0]
    for title, options in re.findall(r"^\|(.*)\|(.*)\|$", table, re.MULTILINE):
        command = "".join(re.findall("`(.+)`", title))
        if command:
            yield [command]
        for names in re.findall("`(.+?)`", options):
            yield [f"{command} {name}".strip() for name in names.split()]


def command_lines(source: str) -> Iterator[str]:
    """Yield what tests type. Those with a mark do not count, as the gate may leave them out."""
    functions = (node for node in ast.parse(source).body if isinstance(node, ast.FunctionDef))
    tests = (one for one in functions if one.name.startswith("test_") and not one.decorator_list)
    calls = (node for test in tests for node in ast.walk(test) if isinstance(node, ast.Call))
    for call in calls:
        is_refused = "code=2" in map(ast.unparse, call.keywords)
        if ast.unparse(call.func) in ("stack", "stack.in_terminal") and not is_refused:
            text = call.args[0]
            parts = text.values if isinstance(text, ast.JoinedStr) else [text]
            yield "".join(str(one.value) if isinstance(one, ast.Constant) else "X" for one in parts)


def used_in(line: str) -> Iterator[str]:
    """Yield the command of a line, and its options up to the first argument."""
    command = ""
    words = iter(shlex.split(line))
    for word in words:
        if option := our_option(command, word):
            yield f"{command} {word}".strip()
            if not option.is_flag:
                next(words)
        elif not command and our_command(word):
            command = word
            yield command
        else:
            return


def without_run(source: str) -> list[str]:
    used = {name for line in command_lines(source) for name in used_in(line)}
    return [spellings[-1] for spellings in listed() if used.isdisjoint(spellings)]


def test_each_working_command_and_option_has_a_run() -> None:
    assert not without_run(RUNS.read_text()), f"run these in {RUNS}"


def test_only_an_accepted_option_of_the_command_itself_counts_as_a_run() -> None:
    missing = without_run("""
def test_some():
    stack("-p shop exec --user 1 web ls -d")
    stack("up --force-recreate", code=2)

@pytest.mark.variant(of="test_some")
def test_more():
    stack("top")
""")
    assert {"exec --detach", "run --user", "up --force-recreate", "top", "--ansi"} <= set(missing)
    assert not {"--project-name", "exec", "exec --user"} & set(missing)
