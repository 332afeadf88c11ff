"""The table in docs/reference/performance.md, and the benchmarks that fill it."""

import pytest

from tools.bench.rows import ROWS_FILE, Row, record, recorded
from tools.bench.table import BEGIN, COMMANDS, END, lines_by_benchmark, name_of, with_rows
from tools.lab.host import ROOT

EMPTY = f"Before.\n\n{BEGIN}{END}\n\nAfter.\n"


def test_new_rows_replace_only_those_of_their_benchmark_and_keep_the_order():
    page = with_rows(EMPTY, "run --rounds 1", [Row("Old", "9 s"), Row("Gone", "8 s")])
    page = with_rows(page, "redeploy", [Row("`stack` again", "2 s", "`docker`: 3 s", "28.0.1")])
    page = with_rows(page, "run --rounds 2", [Row("New", "1 s")])
    assert page == (
        f"Before.\n\n{BEGIN}"
        "| Measurement | Stackyard | Peer | Docker | Command |\n"
        "|---|---|---|---|---|\n"
        "| `stack` again | 2 s | `docker`: 3 s | 28.0.1 | `redeploy` |\n"
        "| New | 1 s |  |  | `run --rounds 2` |\n"
        f"{END}\n\nAfter.\n"
    )


def test_a_page_without_the_table_is_not_written():
    with pytest.raises(ValueError, match="no table"):
        with_rows("Before.\n", "run", [Row("New", "1 s")])


def test_recorded_rows_are_read_in_their_order(tmp_path, monkeypatch):
    monkeypatch.setenv(ROWS_FILE, str(tmp_path / "rows"))
    record("First", "1 s")
    record("Second", "2 s", "Peer: 3 s", "28.0.1+dfsg4")
    expected = [Row("First", "1 s"), Row("Second", "2 s", "Peer: 3 s", "28.0.1")]
    assert recorded(tmp_path / "rows") == expected


def test_each_row_of_the_manual_comes_from_a_benchmark_of_the_table():
    shown = lines_by_benchmark((ROOT / "docs/reference/performance.md").read_text())
    assert shown
    assert set(shown) <= {name_of(command) for command in COMMANDS}


def test_the_benchmarks_of_the_table_exist():
    wanted = {command.split()[0] for command in COMMANDS}
    assert wanted - {one.name for one in (ROOT / "scripts/bench").iterdir()} == set()


def test_each_command_has_rows_of_its_own():
    assert len(set(map(name_of, COMMANDS))) == len(COMMANDS)
