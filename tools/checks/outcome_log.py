"""A pytest plugin that writes each test's outcome to a file as soon as it is known.

`pytest -p tools.checks.outcome_log --outcomes FILE` appends a line of JSON for a test that begins and
one for each of its phases that counts. So the results of a run that was killed are there up to the
test that was running. `read_outcomes` reads such a file.
"""

import json
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, TextIO

import pytest

from tools.lab.host import ROOT, cpu_seconds_of_labs

Outcome = Literal["passed", "failed", "skipped", "unfinished", "left out"]

VARIANT = "variant"
"""The mark of a costly test whose mechanism another test covers."""

WITHOUT_VARIANTS = f"not {VARIANT}"


@dataclass
class TestRecord:
    """What is known of one test.

    Attributes:
        name: the test's node ID, which pytest takes as an argument.
        outcome: "unfinished" for the one during which the run ended, and "left out" for a variant
            in a run without them.
        seconds: its duration with setup and teardown.
        cpu_seconds: what pytest, its commands and the hosts of its labs used meanwhile.
        text: why it failed or was skipped.
        measured: names and values that it recorded.
    """

    __test__ = False

    name: str
    outcome: Outcome = "unfinished"
    seconds: float = 0.0
    cpu_seconds: float = 0.0
    text: str = ""
    measured: list[tuple[str, str]] = field(default_factory=list)


def read_outcomes(file: Path) -> dict[str, TestRecord]:
    """The tests of a run by their names, in the order in which they ran."""
    records: dict[str, TestRecord] = {}
    for line in file.read_text().splitlines() if file.exists() else []:
        event = json.loads(line)
        record = records.setdefault(event["test"], TestRecord(event["test"]))
        if "phase" not in event:
            record.outcome = event.get("outcome", record.outcome)
            continue
        record.seconds += event["seconds"]
        record.cpu_seconds += event["cpu"]
        record.measured += [(str(name), str(value)) for name, value in event["measured"]]
        if event["outcome"] == "passed":
            if event["phase"] == "teardown" and record.outcome == "unfinished":
                record.outcome = "passed"
        elif record.outcome != "failed":
            record.outcome = event["outcome"]
            record.text = event["text"]
    return records


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option that names the file."""
    parser.addoption("--outcomes", type=Path, help="append each test's outcome to this file")


def pytest_configure(config: pytest.Config) -> None:
    """Open the file if one is named."""
    if path := config.getoption("--outcomes"):
        config.pluginmanager.register(OutcomeLog(path.open("a", buffering=1)), "outcome-log")


class OutcomeLog:
    """Writes the lines; each is written whole, so that a killed run leaves no half of one."""

    def __init__(self, file: TextIO) -> None:
        self._file = file
        self._labs = Path(os.environ.get("STACKYARD_LAB") or ROOT / ".lab")
        self._cpu_seconds = 0.0  # used until the last phase ended

    def pytest_deselected(self, items: Sequence[pytest.Item]) -> None:
        """Note the variants that the run leaves out."""
        for item in items:
            if item.get_closest_marker(VARIANT) and WITHOUT_VARIANTS in item.config.option.markexpr:
                self._write({"test": item.nodeid, "outcome": "left out"})

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        """Note which test begins."""
        self._cpu_seconds = self._used()
        self._write({"test": nodeid})

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note how a phase ended."""
        measured = list(report.user_properties) if report.when == "teardown" else []
        before = self._cpu_seconds
        self._cpu_seconds = self._used()
        self._write(
            {
                "test": report.nodeid,
                "phase": report.when,
                "outcome": report.outcome,
                "seconds": round(report.duration, 3),
                "cpu": round(max(0.0, self._cpu_seconds - before), 3),  # less when hosts went away
                "text": "".join(_text(report)),
                "measured": measured,
            }
        )

    def pytest_unconfigure(self) -> None:
        """Close the file."""
        self._file.close()

    def _used(self) -> float:
        return sum(os.times()[:4]) + cpu_seconds_of_labs(self._labs)

    def _write(self, event: dict[str, object]) -> None:
        self._file.write(json.dumps(event, default=str) + "\n")


def _text(report: pytest.TestReport) -> Iterator[str]:
    if report.skipped and isinstance(report.longrepr, tuple):
        yield str(report.longrepr[2])
    elif report.failed:
        yield report.longreprtext
        for title, text in report.sections:
            if not title.startswith("Captured log"):  # standard error has those lines with fields
                yield f"\n--- {title}\n{text}"
