"""Output and exit codes of `scripts/check`."""

import sys

import pytest

from tools.checks.check_command import Check, check, shell_scripts


def part(name: str, program: str) -> Check:
    return Check(name, [sys.executable, "-c", program], f"fix {name}")


def test_a_failed_part_is_shown_with_its_fix(capfd: pytest.CaptureFixture[str]) -> None:
    static = [part("format", "print('all well')"), part("types", "exit('x.py:1: no int')")]
    assert check(static, part("tests", "print('3 passed')")) == 1
    said = capfd.readouterr().out
    assert "x.py:1: no int" in said
    assert "all well" not in said
    assert "3 passed" in said
    assert said.endswith("scripts/check: types failed: fix types\n")


def test_failed_tests_are_a_failure(capfd: pytest.CaptureFixture[str]) -> None:
    assert check([part("format", "")], part("tests", "exit(1)")) == 1
    assert "scripts/check: tests failed: fix tests" in capfd.readouterr().out


def test_without_failures_the_exit_code_is_0(capfd: pytest.CaptureFixture[str]) -> None:
    assert check([part("format", "")], part("tests", "")) == 0
    assert "failed" not in capfd.readouterr().out


def test_shell_scripts_are_found_by_their_ending_or_their_first_line() -> None:
    found = set(shell_scripts())
    assert found >= {".ci/run", "packaging/debian/postinst", "scripts/soak", "stack/hosts/steps.sh"}
    assert "scripts/package" not in found  # it is Python
