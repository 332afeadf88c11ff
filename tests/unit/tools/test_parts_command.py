"""Which parts and tests `scripts/test` runs, and what it says of their durations."""

from collections.abc import Sequence
from threading import Event

import pytest

from tools.checks.engine_parts import DIRECTORIES, NO_ENGINE, PARTS, Part, files_of
from tools.checks.outcome_log import TestRecord
from tools.checks.part_results import PartResult, Run
from tools.checks.parts_command import (
    Pytest,
    cpu_table,
    parts_named,
    print_run,
    print_summary,
    releases_of,
    run_parts,
)
from tools.checks.quick_tests import OF_FEATURES, QUICK_TESTS
from tools.checks.unstable_tests import UNSTABLE
from tools.lab.host import ROOT


@pytest.fixture
def listed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(UNSTABLE, "a", "a reason")


def test_each_unstable_test_exists_and_has_a_reason() -> None:
    for test, reason in UNSTABLE.items():
        file, *_, function = test.partition("[")[0].split("::")
        assert f"def {function}(" in (ROOT / file).read_text(), test
        assert reason, test


def test_without_names_all_parts_run() -> None:
    assert parts_named([]) == list(PARTS)


def test_named_parts_run_whole() -> None:
    [part] = parts_named(["backups"])
    assert (part.name, part.selection) == ("backups", ())


@pytest.mark.parametrize(
    ("names", "reason"), [(["nods"], "no such part: nods"), (["quick", "nodes"], "run it alone")]
)
def test_wrong_names_are_refused(names: list[str], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parts_named(names)


def test_the_quick_selection_runs_each_of_its_tests_once_on_both_engines() -> None:
    parts = parts_named(["quick"])
    assert sorted(test for part in parts for test in files_of(part)) == sorted(set(QUICK_TESTS))
    assert releases_of(parts) == {"20.10", "newest"}
    assert not any(part.is_in_order for part in parts)  # their tests cannot run alone


def test_the_tests_of_the_quick_selection_exist() -> None:
    for test in QUICK_TESTS:
        file, _, function = test.partition("::")
        assert f"def {function}(" in (ROOT / file).read_text(), test


def test_the_quick_selection_has_a_test_of_every_feature() -> None:
    features = {path.parent.name for path in ROOT.glob("cluster/features/*/__init__.py")}
    assert {feature for feature, tests in OF_FEATURES.items() if tests} == features


def test_each_test_that_is_marked_as_slow_is_in_the_part_for_them() -> None:
    [slow] = [part for part in PARTS if part.marks == "slow"]
    assert (slow.engine, releases_of([slow])) == (NO_ENGINE, set())
    files = [str(path.relative_to(ROOT)) for path in ROOT.glob("tests/**/test_*.py")]
    for file in files:
        if file.startswith(DIRECTORIES):
            assert "mark.slow" not in (ROOT / file).read_text(), file
        else:
            assert file.startswith(slow.selection), file


def test_the_summary_names_the_slowest_parts_first(
    listed: None, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(seconds: float, outcome: str) -> Run:
        return Run(0, seconds, {"a": TestRecord("a", outcome, seconds, cpu_seconds=seconds / 4)})

    short = PartResult(Part("short", "28"), [run(100, "passed")])
    repeated = PartResult(Part("repeated", "28"), [run(80, "failed"), run(44, "passed")])
    assert print_summary([short, repeated]) == 0
    assert (
        "Slowest parts:\n    2:04,   0:31 of CPU  repeated\n    1:40,   0:25 of CPU  short\n"
        in capsys.readouterr().out
    )


def test_the_table_adds_up_the_cpu_time_of_each_file() -> None:
    costs = {"a.py::x": 2, "b.py::x": 2, "b.py::y": 3}
    records = {name: TestRecord(name, "passed", cpu_seconds=cost) for name, cost in costs.items()}
    table = cpu_table([PartResult(Part("some", "28"), [Run(0, 1, records)])])
    assert table.endswith("\n    7  some\n    5    b.py\n    2    a.py\n")


def test_the_summary_counts_the_variants_that_were_left_out(
    capsys: pytest.CaptureFixture[str],
) -> None:
    records = [TestRecord("a", "passed"), TestRecord("b", "left out"), TestRecord("c", "left out")]
    run = Run(0, 1, {record.name: record for record in records})
    assert print_summary([PartResult(Part("some", "28"), [run])]) == 0
    printed = capsys.readouterr().out
    assert "2 costly variants were left out" in printed
    assert "1 passed, 0 failed, 0 skipped" in printed


class UnstablePytest(Pytest):
    """The part `unstable` fails once, and the part `long` lasts until it has been repeated."""

    def __init__(self, long_s: float) -> None:
        super().__init__()
        self.ended: list[str] = []
        self._long_s = long_s
        self._is_repeated = Event()

    def run(self, result: PartResult, what: Sequence[str]) -> None:
        name = result.part.name
        if name == "long":
            self._is_repeated.wait(self._long_s)
        self.ended.append(name)
        if result.runs:
            self._is_repeated.set()
        is_failing = name == "unstable" and not result.runs
        record = TestRecord("a", "failed" if is_failing else "passed")
        result.runs.append(Run(int(is_failing), 1, {"a": record}))


@pytest.mark.parametrize(
    ("cores", "long_s", "last"), [(2, 60, "long"), (1, 0.1, "unstable")], ids=["free", "busy"]
)
def test_a_failure_is_repeated_once_all_parts_have_begun_and_a_core_is_free(
    listed: None, cores: int, long_s: float, last: str
) -> None:
    parts = [Part(name, "28", selection=("a",)) for name in ("unstable", "long", "short")]
    runner = UnstablePytest(long_s)
    results = run_parts(runner, parts, at_once=2, cores=cores)
    assert [len(result.runs) for result in results] == [2, 1, 1]
    assert runner.ended[-1] == last
    assert [name for name in runner.ended if name != "long"] == ["unstable", "short", "unstable"]


def test_the_errors_of_a_part_are_printed_when_it_ends(capsys: pytest.CaptureFixture[str]) -> None:
    failure = TestRecord("a.py::x", "failed", text="    assert runs\nE   no task runs")
    print_run(PartResult(Part("some", "28"), [Run(1, 1, {failure.name: failure})]))
    assert capsys.readouterr().out.endswith("1 failed\n        a.py::x\n        E   no task runs\n")
