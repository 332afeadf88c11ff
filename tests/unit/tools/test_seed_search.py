"""Seeds are fixed by default, and a search finds other cases and says how to repeat them."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tools.checks.seed_search import ROOT, files_with_random_tests, search

TESTS = """
from hypothesis import given, settings, Phase, strategies
from tools.support.random_cases import seeds

def test_with_seeds(only_seed):
    assert seeds(2, only_seed) == range(2), f"drew {seeds(2, only_seed)}."

@settings(phases=[Phase.generate])
@given(strategies.integers(0, 2**60))
def test_with_hypothesis(number):
    assert number < 100, f"drew {number}."

def test_without_chance():
    assert False
"""


@pytest.fixture
def tests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTEST_ADDOPTS", f"-p tests.conftest -c {ROOT}/pyproject.toml")
    monkeypatch.delenv("STACKYARD_FIRST_SEED", raising=False)
    file = tmp_path / "test_some.py"
    file.write_text(TESTS)
    return file


def drawn(output: str) -> set[str]:
    return set(re.findall(r"AssertionError: drew (.*)\.", output))


def run_pytest(tests: Path, variables: dict[str, str]) -> str:
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", str(tests)]
    environment = os.environ | variables
    return subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    ).stdout


def test_the_variables_that_a_search_prints_repeat_its_cases(
    tests: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert search([str(tests)], minutes=0, jobs=1) == 1
    output = capfd.readouterr().out
    assert "rounds: 1, failures: 2" in output
    assert len(drawn(output)) == 2
    variables = dict(re.findall(r"(\w+)=(\d+) ", output.splitlines()[-1]))
    assert drawn(run_pytest(tests, variables)) == drawn(output)


def test_without_a_search_each_run_has_the_same_cases(tests: Path) -> None:
    first = drawn(run_pytest(tests, {}))
    assert len(first) == 1
    assert drawn(run_pytest(tests, {})) == first


def test_a_search_reaches_simulations_and_properties() -> None:
    files = files_with_random_tests()
    assert "tests/simulation/test_slot_keys.py" in files
    assert "tests/unit/cluster/raft/test_quorum.py" in files
