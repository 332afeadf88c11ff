"""The tables of measurements: the commands that fill them, and how their rows replace old ones.

docs/benchmarks.md has a row for each measurement. A *headline* is a measurement that also has a row
in docs/reference/performance.md, and its figures stand only there.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from tools.bench.rows import Row

COMMANDS = (
    "redeploy",
    "first_light",
    "deploy --only deploy",
    "side_by_side --sizes 10 --rounds 2",
    "failover --rounds 1",
    "mesh --changes 100 --requests 50000",
    "data_plane --paths --seconds 0.3",
    "proxy",
    "names --rounds 3 --seconds 1",
    "footprint --quiet 10",
    "footprint --managers --quiet 20",
    "commands",
    "wide --only connection ls status ps diff unchanged variable file layer",
    "run --rounds 10",
    "logs",
    "backups",
    "backups --only failover --sizes 5000 --file-systems ext4 --load 10",
    "backups --only restore --sizes 500 --file-systems ext4 --load 10",
    "backups --only memory --sizes 5000 --file-systems ext4 --load 20",
    "backups --only files",
    "rollbacks",
    "moves --only postgres --megabytes 500 --rounds 2",
    "migrate",
    "control_plane --only nodes --nodes 2000",
)
"""The benchmarks in scripts/bench/ with their options, in the order of their rows."""

BEGIN = "<!-- written by scripts/bench/table -->\n"
END = "<!-- end -->"
HEADER = ("| Measurement | Stackyard | Peer | Docker | Command |", "|---|---|---|---|---|")
HEADER_OF_HEADLINES = ("| Measurement | Stackyard | Peer |", "|---|---|---|")
HEADLINE = "[headline](reference/performance.md)"
"""What docs/benchmarks.md has in place of a headline's figures."""


class Pages(NamedTuple):
    """The texts of the two pages with a table."""

    benchmarks: str
    headlines: str


def name_of(command: str) -> str:
    """Return the benchmark that a command runs; a part with rows of its own is "backups:memory"."""
    program, *options = command.split()
    if program in COMMANDS and options[:1] == ["--only"]:
        return f"{program}:{options[1]}"
    if options[:1] == ["--managers"]:
        return f"{program}:managers"
    return program


def with_rows(pages: Pages, command: str, rows: Sequence[Row]) -> Pages:
    """Return the pages with these rows in place of those that the same benchmark has in them."""
    headlines = lines_by_measurement(pages.headlines)
    new_lines = []
    for row in rows:
        figures = (row.ours, row.peer)
        if row.measurement in headlines:
            headlines[row.measurement] = _line(row.measurement, *figures)
            figures = (HEADLINE, "")
        new_lines.append(_line(row.measurement, *figures, row.docker, f"`{command}`"))
    lines = lines_by_benchmark(pages.benchmarks)
    lines[name_of(command)] = new_lines
    ordered = [line for one in COMMANDS for line in lines.get(name_of(one), ())]
    return Pages(
        benchmarks=_with_table(pages.benchmarks, (*HEADER, *ordered)),
        headlines=_with_table(pages.headlines, (*HEADER_OF_HEADLINES, *headlines.values())),
    )


def lines_by_benchmark(page: str) -> dict[str, list[str]]:
    """Return the rows of the page's table, by the benchmark that each one names."""
    found: dict[str, list[str]] = {}
    for line in _lines(page):
        *_, command, _ = line.split("`")
        found.setdefault(name_of(command), []).append(line)
    return found


def lines_by_measurement(page: str) -> dict[str, str]:
    """Return the rows of the page's table, by their first cell."""
    return {line.split("|")[1].strip(): line for line in _lines(page)}


def _lines(page: str) -> list[str]:
    _, _, rest = page.partition(BEGIN)
    table, end, _ = rest.partition(END)
    if not end:
        raise ValueError(f"the page has no table between {BEGIN.strip()} and {END}")
    return table.splitlines()[len(HEADER) :]


def _with_table(page: str, lines: Iterable[str]) -> str:
    before, _, rest = page.partition(BEGIN)
    _, _, after = rest.partition(END)
    table = "".join(f"{line}\n" for line in lines)
    return before + BEGIN + table + END + after


def _line(*cells: str) -> str:
    return "| " + " | ".join(cells) + " |"
