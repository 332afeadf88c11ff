"""The table in docs/reference/performance.md: the commands that fill it, and how their rows replace old ones."""

from collections.abc import Sequence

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


def name_of(command: str) -> str:
    """Return the benchmark that a command runs; a part with rows of its own is "backups:memory"."""
    program, *options = command.split()
    if program in COMMANDS and options[:1] == ["--only"]:
        return f"{program}:{options[1]}"
    if options[:1] == ["--managers"]:
        return f"{program}:managers"
    return program


def with_rows(page: str, command: str, rows: Sequence[Row]) -> str:
    """Return the page with these rows in place of those that the same benchmark has in it."""
    before, _, rest = page.partition(BEGIN)
    _, _, after = rest.partition(END)
    lines = lines_by_benchmark(page)
    lines[name_of(command)] = [_line(row, command) for row in rows]
    ordered = [line for one in COMMANDS for line in lines.get(name_of(one), ())]
    table = "".join(f"{line}\n" for line in (*HEADER, *ordered))
    return before + BEGIN + table + END + after


def lines_by_benchmark(page: str) -> dict[str, list[str]]:
    """Return the rows of the page's table, by the benchmark that each one names."""
    _, _, rest = page.partition(BEGIN)
    table, end, _ = rest.partition(END)
    if not end:
        raise ValueError(f"the page has no table between {BEGIN.strip()} and {END}")
    found: dict[str, list[str]] = {}
    for line in table.splitlines()[len(HEADER) :]:
        *_, command, _ = line.split("`")
        found.setdefault(name_of(command), []).append(line)
    return found


def _line(row: Row, command: str) -> str:
    cells = (row.measurement, row.ours, row.peer, row.docker, f"`{command}`")
    return "| " + " | ".join(cells) + " |"
