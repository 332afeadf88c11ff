"""Which tests run again, and which count as failed or unstable."""

import subprocess
import sys
from pathlib import Path

import pytest

from tools.checks.engine_parts import DIRECTORIES, NO_ENGINE, PARTS, Part, files_of
from tools.checks.outcome_log import VARIANT, TestRecord, read_outcomes
from tools.checks.part_results import PartResult, Run
from tools.checks.parts_command import print_summary, reduced
from tools.checks.unstable_tests import UNSTABLE
from tools.lab.host import ROOT


@pytest.fixture(autouse=True)
def listed(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("b", "x.py::a", "x.py::c", "x.py::TestB::b"):
        monkeypatch.setitem(UNSTABLE, name, "a reason")


def result(*runs: tuple[int, dict[str, str]]) -> PartResult:
    return PartResult(
        Part("some", "28"),
        [
            Run(code, 1.0, {name: TestRecord(name, outcome) for name, outcome in tests.items()})
            for code, tests in runs
        ],
    )


def names(records: list[TestRecord]) -> list[str]:
    return [record.name for record in records]


def test_nothing_is_repeated_if_all_passed() -> None:
    green = result((0, {"a": "passed", "b": "skipped"}))
    assert green.to_run_again() == []
    assert (green.failed, green.unstable) == ([], [])


def test_the_failure_of_a_listed_test_is_repeated_once() -> None:
    red = result((1, {"a": "passed", "b": "failed"}))
    assert red.to_run_again() == ["b"]
    assert names(red.failed) == ["b"]


def test_a_test_that_passes_when_repeated_is_unstable() -> None:
    shaky = result((1, {"a": "passed", "b": "failed"}), (0, {"b": "passed"}))
    assert shaky.to_run_again() == []
    assert (names(shaky.failed), names(shaky.unstable)) == ([], ["b"])


def test_a_test_that_fails_twice_has_failed() -> None:
    red = result((1, {"a": "passed", "b": "failed"}), (1, {"b": "failed"}))
    assert red.to_run_again() == []
    assert (names(red.failed), names(red.unstable)) == (["b"], [])


def test_the_failure_of_another_test_gets_no_second_try() -> None:
    red = result((1, {"a": "failed", "b": "failed"}))
    assert red.to_run_again() == []
    assert print_summary([red]) == 1


def test_a_test_that_fails_on_the_way_to_a_repeated_one_has_failed() -> None:
    red = result((1, {"a": "passed", "b": "failed"}), (1, {"a": "failed", "b": "passed"}))
    assert names(red.failed) == ["a"]
    assert print_summary([red]) == 1


@pytest.mark.parametrize("last", ["passed", "unfinished"])
def test_a_run_that_breaks_off_has_failed(last: str) -> None:
    broken = result((-9, {"a": "passed", "b": last}))
    assert broken.to_run_again() == []
    assert print_summary([broken]) == 1


def test_each_file_with_real_engines_is_in_one_part() -> None:
    everything = [
        str(path.relative_to(ROOT))
        for directory in DIRECTORIES
        for path in (ROOT / directory).rglob("test_*.py")
    ]
    with_engines = [part for part in PARTS if part.engine != NO_ENGINE]
    assert sorted(file for part in with_engines for file in files_of(part)) == sorted(everything)
    for place in (place for part in PARTS for place in part.places):
        assert (ROOT / place).exists(), f"{place} in tools/checks/engine_parts.py is not there"


def test_outcomes_of_pytest_are_read(tmp_path: Path) -> None:
    (tmp_path / "test_some.py").write_text(
        "import os, pytest\n"
        "def test_good(record_property): record_property('what', 7)\n"
        "def test_bad(): assert 'this' == 'that'\n"
        "def test_unwanted(): pytest.skip('no need')\n"
        f"@pytest.mark.{VARIANT}\n"
        "def test_costly(): pass\n"
        "@pytest.fixture\n"
        "def broken():\n"
        "    yield\n"
        "    raise ValueError('at the end')\n"
        "def test_teardown(broken): pass\n"
        "def test_killed(): os._exit(9)\n"
        "def test_never_reached(): pass\n"
    )
    plugin = ["-p", "tools.checks.outcome_log", "--outcomes", str(tmp_path / "outcomes")]
    options = ["-q", "-p", "no:cacheprovider", "--rootdir", str(tmp_path), "-c", "/dev/null"]
    options += ["-m", reduced(Part("some", "28", marks="not slow")).marks]
    command = [sys.executable, "-m", "pytest", *plugin, *options, str(tmp_path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    found = read_outcomes(tmp_path / "outcomes")
    assert {name.partition("::")[2]: record.outcome for name, record in found.items()} == {
        "test_good": "passed",
        "test_bad": "failed",
        "test_unwanted": "skipped",
        "test_costly": "left out",
        "test_teardown": "failed",
        "test_killed": "unfinished",
    }, done.stdout + done.stderr
    by_name = {name.partition("::")[2]: record for name, record in found.items()}
    assert by_name["test_good"].measured == [("what", "7")]
    assert "this" in by_name["test_bad"].text
    assert by_name["test_unwanted"].text == "Skipped: no need"
    assert "at the end" in by_name["test_teardown"].text


def in_order(tests: dict[str, str]) -> PartResult:
    return PartResult(Part("some", "28", is_in_order=True), result((1, tests)).runs)


def test_tests_that_build_on_each_other_are_repeated_up_to_the_last_failure() -> None:
    tests = {"x.py::a": "failed", "x.py::b[::1]": "passed", "x.py::c": "failed"}
    red = in_order({"w.py::a": "passed", **tests, "x.py::d": "passed"})
    assert red.to_run_again() == list(tests)


def test_a_class_of_tests_that_build_on_each_other_is_repeated_without_the_others() -> None:
    tests = {"x.py::TestB::a": "passed", "x.py::TestB::b": "failed"}
    red = in_order({"x.py::TestB::c": "left out", "x.py::TestA::a": "passed", **tests})
    assert red.to_run_again() == list(tests)
