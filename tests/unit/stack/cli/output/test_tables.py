import pytest
from hypothesis import given
from hypothesis import strategies as st

from stack.console.output.tables import markdown_table, table
from stack.console.output.terminal_table import terminal_table
from tests.unit.stack.cli.command_line import DEPLOY, Cli

CELLS = st.text(st.characters(min_codepoint=32, max_codepoint=126), max_size=8)
ROWS = st.lists(st.tuples(CELLS, CELLS, CELLS), max_size=4)


def test_columns_are_as_wide_as_their_longest_cell() -> None:
    assert table([["a", "long cell", ""], ["bcdef", "", "x"]], ["ID", "NAME", "PORTS"]) == (
        "ID      NAME        PORTS\na       long cell\nbcdef               x"
    )
    assert table([], ["NAME", "SERVICES"]) == "NAME   SERVICES"


@given(ROWS)
def test_non_ascii_letters_are_aligned_like_others(rows: list[tuple[str, str, str]]) -> None:
    plain = table([*rows, ("e", "", "")], ["A", "B", "C"])
    assert table([*rows, ("é", "", "")], ["A", "B", "C"]) == plain[:-1] + "é"


@given(ROWS)
def test_a_pipe_gets_the_layout_of_a_wide_terminal(rows: list[tuple[str, str, str]]) -> None:
    stripped = [[cell.strip() for cell in row] for row in rows]
    assert table(rows, ["A", "B", "C"]) == terminal_table(stripped, ["A", "B", "C"], None)


def test_cells_that_look_like_numbers_stay_as_they_are() -> None:
    shown = table([["1e3", "1.50", "True"], ["007", "10", "False"]], ["1", "2", "3"])
    assert shown == "1     2      3\n1e3   1.50   True\n007   10     False"


def test_a_wide_character_takes_two_columns() -> None:
    assert table([["日本", "x"], ["abcd", "y"]], ["A", "B"]) == "A      B\n日本   x\nabcd   y"


def test_a_markdown_table_escapes_bars_and_newlines() -> None:
    shown = markdown_table([["web", "a|b"], ["db", "two\nlines"]], ["NAME", "ERROR"])
    assert [[cell.strip() for cell in line.split(" | ")] for line in shown.splitlines()] == [
        ["| NAME", "ERROR     |"],
        [shown.splitlines()[1]],
        ["| web", "a\\|b      |"],
        ["| db", "two lines |"],
    ]
    assert set(shown.splitlines()[1]) == {"|", "-"}


def test_ages_are_relative_to_the_servers_clock(cli: Cli) -> None:
    cli(*DEPLOY)
    cli.engine.clock = lambda: 1_000_000.5
    for task in cli.engine.tasks:
        task["Status"]["Timestamp"] = "1970-01-12T13:44:40.5Z"  # 2 minutes earlier
    assert cli("ps", "shop").count("Running 2 minutes ago") == len(cli.engine.tasks)
    cli.engine.audit = []
    cli("audit", "--since", "10m")
    assert float(cli.engine.log_queries[-1]["since"]) == pytest.approx(999_400, abs=5)
    cli("token", "create", "ci", "--stack", "shop", "--expires", "1h")
    assert cli.engine.bodies[-1]["Until"] == pytest.approx(1_003_600, abs=5)
