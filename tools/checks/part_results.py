"""The result of a part's runs: which tests to repeat, and which have failed or are unstable.

A test counts as failed when it failed twice, and as unstable when it failed once and then passed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

import pytest

from tools.checks.engine_parts import Part
from tools.checks.outcome_log import TestRecord

RUNS = 3
"""The third is only for tests that the first did not reach, as it broke off, and that fail then."""

WHOLE_RUN_CODES = (
    pytest.ExitCode.OK,
    pytest.ExitCode.TESTS_FAILED,
    pytest.ExitCode.NO_TESTS_COLLECTED,
)


@dataclass(frozen=True)
class Run:
    """One run of pytest: its exit code, and the tests that it began."""

    code: int
    seconds: float
    records: dict[str, TestRecord]
    last_lines: str = ""

    @property
    def is_whole(self) -> bool:
        """Whether all its tests ran, which is also so when there were none."""
        return self.code in WHOLE_RUN_CODES

    def count(self, outcome: str) -> int:
        """How many tests ended so."""
        return sum(record.outcome == outcome for record in self.records.values())


@dataclass
class PartResult:
    """The runs of a part, oldest first."""

    part: Part
    runs: list[Run] = field(default_factory=list)

    @property
    def seconds(self) -> float:
        """How long all its runs took."""
        return sum(run.seconds for run in self.runs)

    @property
    def cpu_seconds(self) -> float:
        """The CPU time of the tests of all its runs."""
        return sum(record.cpu_seconds for run in self.runs for record in run.records.values())

    @property
    def settled(self) -> dict[str, TestRecord]:
        """The tests that passed or were skipped, at the first or a later try."""
        return {
            name: record
            for run in self.runs
            for name, record in run.records.items()
            if record.outcome in {"passed", "skipped"}
        }

    @property
    def left_out(self) -> list[str]:
        """The names of the variants that were not run."""
        records = (record for run in self.runs for record in run.records.values())
        return list(dict.fromkeys(one.name for one in records if one.outcome == "left out"))

    def failures(self, name: str) -> list[TestRecord]:
        """The times that a test failed or did not end."""
        records = [run.records[name] for run in self.runs if name in run.records]
        return [record for record in records if record.outcome in {"failed", "unfinished"}]

    @property
    def _that_failed(self) -> dict[str, list[TestRecord]]:
        names = dict.fromkeys(name for run in self.runs for name in run.records)
        return {name: self.failures(name) for name in names if self.failures(name)}

    @property
    def failed(self) -> list[TestRecord]:
        """The last failure of each test that never passed."""
        return [f[-1] for name, f in self._that_failed.items() if name not in self.settled]

    @property
    def unstable(self) -> list[TestRecord]:
        """The failure of each test that passed at another try."""
        return [f[-1] for name, f in self._that_failed.items() if name in self.settled]

    @property
    def broke_off(self) -> bool:
        """Whether tests may be left that no run has reached."""
        return not self.runs[-1].is_whole

    def to_run_again(self, files: Sequence[str]) -> list[str]:
        """Arguments of pytest for what to run once more; none when all is known.

        Args:
            files: the part's test files.
        """
        if len(self.runs) >= RUNS:
            return []
        given_up = [name for name, failures in self._that_failed.items() if len(failures) > 1]
        if self.broke_off:
            known = [*self.settled, *(name for name in given_up if name not in self.settled)]
            return [*files, *(f"--deselect={name}" for name in known)]
        names = [record.name for record in self.failed if record.name not in given_up]
        if self.part.is_in_order:
            return list(dict.fromkeys(one for name in names for one in self._leading_to(name)))
        return names

    def _leading_to(self, name: str) -> list[str]:
        """Return the tests of a class up to the named one; without a class, those of its file."""
        begun = dict.fromkeys(one for run in self.runs for one in run.records)
        group = [one for one in begun if _group(one) == _group(name) and one not in self.left_out]
        return group[: group.index(name) + 1]


def _group(name: str) -> str:
    """Return the file and the class in a test's name."""
    without_parameters = name.partition("[")[0]
    return without_parameters.rpartition("::")[0]
