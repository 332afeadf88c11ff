"""The result of a part's runs: which tests to repeat, and which have failed or are unstable.

Each failure counts, unless the test is in `unstable_tests` and passes its second try.
"""

from dataclasses import dataclass, field

import pytest

from tools.checks.engine_parts import Part
from tools.checks.outcome_log import TestRecord
from tools.checks.unstable_tests import UNSTABLE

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
        """The tests that passed or were skipped, and have no failure that counts."""
        failed = {record.name for record in self.failed}
        return {
            name: record
            for run in self.runs
            for name, record in run.records.items()
            if record.outcome in {"passed", "skipped"} and name not in failed
        }

    @property
    def left_out(self) -> list[str]:
        """The names of the variants that were not run."""
        records = (record for run in self.runs for record in run.records.values())
        return list(dict.fromkeys(one.name for one in records if one.outcome == "left out"))

    @property
    def failed(self) -> list[TestRecord]:
        """The last failure of each test whose failure counts."""
        return [record for record in self._failures() if not self._is_forgiven(record.name)]

    @property
    def unstable(self) -> list[TestRecord]:
        """The failure of each listed test that passed its second try."""
        return [record for record in self._failures() if self._is_forgiven(record.name)]

    @property
    def broke_off(self) -> bool:
        """Whether tests may be left that no run has reached."""
        return not self.runs[-1].is_whole

    def to_run_again(self) -> list[str]:
        """Return the tests to run once more; none if that could not make the part pass."""
        names = [record.name for record in self.failed]
        if len(self.runs) > 1 or self.broke_off or not all(name in UNSTABLE for name in names):
            return []
        if self.part.is_in_order:
            return list(dict.fromkeys(one for name in names for one in self._leading_to(name)))
        return names

    def _failures(self) -> list[TestRecord]:
        records = (record for run in self.runs for record in run.records.values())
        failures = (record for record in records if record.outcome in {"failed", "unfinished"})
        return list({record.name: record for record in failures}.values())

    def _is_forgiven(self, name: str) -> bool:
        last = self.runs[-1].records.get(name)
        return name in UNSTABLE and last is not None and last.outcome == "passed"

    def _leading_to(self, name: str) -> list[str]:
        """Return the tests of a class up to the named one; without a class, those of its file."""
        begun = dict.fromkeys(one for run in self.runs for one in run.records)
        group = [one for one in begun if _group(one) == _group(name) and one not in self.left_out]
        return group[: group.index(name) + 1]


def _group(name: str) -> str:
    """Return the file and the class in a test's name."""
    without_parameters = name.partition("[")[0]
    return without_parameters.rpartition("::")[0]
