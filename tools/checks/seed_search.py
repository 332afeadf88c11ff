"""The search behind `scripts/check --search`, which runs the random tests with fresh seeds.

Each round draws a seed and runs every test that has the mark `random` (see `tests/conftest.py`). The
search goes on after a failure, and ends with a command for each failure that repeats it.
"""

import json
import os
import random
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from tools.support.random_cases import ALL_CASES, FIRST_SEED

ROOT = Path(__file__).parents[2]
DIRECTORIES = ("tests/scenarios", "tests/simulation", "tests/unit")
SEEDS = range(1_000_000, 2**31)
"""Lower seeds are left to the ordinary runs. Higher ones could be too large for PYTHONHASHSEED."""


def search(places: Sequence[str], *, minutes: float, jobs: int) -> int:
    """Run rounds until the time is over, and finish the last one; return the exit code.

    Args:
        places: the files, directories or tests to run; all random tests if there are none.
        minutes: the time after which no further round begins.
        jobs: the number of processes that share the tests.
    """
    places = places or files_with_random_tests()
    end = time.monotonic() + 60 * minutes
    commands: list[str] = []
    rounds = 0
    while rounds == 0 or time.monotonic() < end:
        seed = random.choice(SEEDS)
        rounds += 1
        print(f"\nscripts/check: round {rounds} begins at seed {seed}", flush=True)
        failed = run_round(places, seed, jobs)
        if failed is None:
            print("scripts/check: pytest could not run the tests, see above")
            return 2
        for test in failed:
            commands.append(repeating_command(test, seed))
            print(f"repeat it with: {commands[-1]}", flush=True)
    print(f"\nscripts/check: rounds: {rounds}, failures: {len(commands)}")
    for command in commands:
        print(f"  {command}")
    return 1 if commands else 0


def files_with_random_tests() -> list[str]:
    """Return the test files that draw cases, because importing all others would slow each round."""
    files = (path for name in DIRECTORIES for path in (ROOT / name).rglob("test_*.py"))
    return sorted(str(path.relative_to(ROOT)) for path in files if _draws_cases(path.read_text()))


def _draws_cases(source: str) -> bool:
    return "from hypothesis import" in source or "tools.support.random_cases" in source


def run_round(places: Sequence[str], seed: int, jobs: int) -> list[str] | None:
    """Run the random tests once; return those that failed, or None if pytest itself did."""
    with tempfile.TemporaryDirectory() as cache:
        command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-m", "random"]
        command += ["-p", "tools.checks.forked_tests", "--forks", str(jobs)]
        command += ["-o", f"cache_dir={cache}", *places]
        code = subprocess.call(command, cwd=ROOT, env=os.environ | _variables(seed))
        if code == pytest.ExitCode.OK:
            return []
        last_failed = Path(cache, "v/cache/lastfailed")
        if code == pytest.ExitCode.TESTS_FAILED and last_failed.exists():
            return list(json.loads(last_failed.read_text()))
        return None


def repeating_command(test: str, seed: int) -> str:
    """Return the shell command that runs a test with the cases that it had in a round."""
    assignments = [f"{name}={value}" for name, value in _variables(seed).items()]
    return " ".join([*assignments, ".venv/bin/pytest", shlex.quote(test)])


def _variables(seed: int) -> dict[str, str]:
    """Return the environment variables that decide a round's cases and the order of its sets."""
    variables = {FIRST_SEED: str(seed), "PYTHONHASHSEED": str(seed)}
    if os.environ.get(ALL_CASES):
        variables[ALL_CASES] = "1"
    return variables
