"""The table in docs/benchmarks.md, and the benchmarks that fill it."""

import pytest

from tools.bench.rows import ROWS_FILE, Row, record, recorded
from tools.bench.table import (
    BEGIN,
    COMMANDS,
    END,
    HEADLINE,
    Pages,
    lines_by_benchmark,
    lines_by_measurement,
    name_of,
    with_rows,
)
from tools.lab.host import ROOT

EMPTY = f"Before.\n\n{BEGIN}{END}\n\nAfter.\n"
BENCHMARKS = (ROOT / "docs/benchmarks.md").read_text()


def test_new_rows_replace_only_those_of_their_benchmark_and_keep_the_order():
    pages = with_rows(
        Pages(EMPTY, EMPTY), "run --rounds 1", [Row("Old", "9 s"), Row("Gone", "8 s")]
    )
    pages = with_rows(pages, "redeploy", [Row("`stack` again", "2 s", "`docker`: 3 s", "28.0.1")])
    pages = with_rows(pages, "run --rounds 2", [Row("New", "1 s")])
    assert pages.benchmarks == (
        f"Before.\n\n{BEGIN}"
        "| Measurement | Stackyard | Peer | Docker | Command |\n"
        "|---|---|---|---|---|\n"
        "| `stack` again | 2 s | `docker`: 3 s | 28.0.1 | `redeploy` |\n"
        "| New | 1 s |  |  | `run --rounds 2` |\n"
        f"{END}\n\nAfter.\n"
    )


def test_the_figures_of_a_headline_stand_only_in_the_manual():
    header = "| Measurement | Stackyard | Peer |\n|---|---|---|\n"
    manual = f"{BEGIN}{header}| Start | 9 s |  |\n| Other | 8 s |  |\n{END}"
    rows = [Row("Start", "2 s", "Peer: 3 s", "28.0.1"), Row("Stop", "1 s")]
    pages = with_rows(Pages(EMPTY, manual), "run", rows)
    assert pages.headlines == manual.replace("| 9 s |  |", "| 2 s | Peer: 3 s |")
    assert lines_by_benchmark(pages.benchmarks)["run"] == [
        f"| Start | {HEADLINE} |  | 28.0.1 | `run` |",
        "| Stop | 1 s |  |  | `run` |",
    ]


def test_each_headline_of_the_manual_is_still_measured():
    headlines = lines_by_measurement((ROOT / "docs/reference/performance.md").read_text())
    measured = lines_by_measurement(BENCHMARKS)
    assert headlines
    assert set(headlines) == {name for name, line in measured.items() if HEADLINE in line}


def test_a_page_without_the_table_is_not_written():
    with pytest.raises(ValueError, match="no table"):
        with_rows(Pages("Before.\n", EMPTY), "run", [Row("New", "1 s")])


def test_recorded_rows_are_read_in_their_order(tmp_path, monkeypatch):
    monkeypatch.setenv(ROWS_FILE, str(tmp_path / "rows"))
    record("First", "1 s")
    record("Second", "2 s", "Peer: 3 s", "28.0.1+dfsg4")
    expected = [Row("First", "1 s"), Row("Second", "2 s", "Peer: 3 s", "28.0.1")]
    assert recorded(tmp_path / "rows") == expected


def test_each_row_comes_from_a_benchmark_of_the_table():
    shown = lines_by_benchmark(BENCHMARKS)
    assert shown
    assert set(shown) <= {name_of(command) for command in COMMANDS}


def test_the_benchmarks_of_the_table_exist():
    wanted = {command.split()[0] for command in COMMANDS}
    assert wanted - {one.name for one in (ROOT / "scripts/bench").iterdir()} == set()


def test_each_command_has_rows_of_its_own():
    assert len(set(map(name_of, COMMANDS))) == len(COMMANDS)
