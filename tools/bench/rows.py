"""The rows that a benchmark gives to the table in docs/benchmarks.md."""

import dataclasses
import json
import os
from dataclasses import dataclass
from pathlib import Path

from tools.lab.engine import call
from tools.lab.lab import Lab

ROWS_FILE = "STACKYARD_BENCH_ROWS"
"""The variable in which `scripts/bench/table` names the file that collects the rows."""


@dataclass(frozen=True)
class Row:
    """One line of the table. All texts are Markdown.

    Attributes:
        measurement: what was measured, in the words of a user.
        ours: Stackyard's figure with its unit.
        peer: the peer's name and figure, such as "Docker Swarm: 2.2 s".
        docker: the release of the Docker Engines, if any took part.
    """

    measurement: str
    ours: str
    peer: str = ""
    docker: str = ""


def record(measurement: str, ours: str, peer: str = "", docker: str = "") -> None:
    """Add a row to the table, if the benchmark runs for it."""
    file = os.environ.get(ROWS_FILE)
    if not file:
        return
    release, _, _ = docker.partition("+")  # Debian adds a suffix
    row = Row(measurement, ours, peer, release)
    with Path(file).open("a", encoding="utf-8") as rows:
        print(json.dumps(dataclasses.asdict(row)), file=rows)


def recorded(file: Path) -> list[Row]:
    """Return the rows that a benchmark has written to a file."""
    return [Row(**json.loads(line)) for line in file.read_text(encoding="utf-8").splitlines()]


def docker_release(lab: Lab) -> str:
    """Return the release of the engine on a lab's first host."""
    version: str = call(lab.host(1).engine_socket, "GET", "/version")["Version"]
    return version
