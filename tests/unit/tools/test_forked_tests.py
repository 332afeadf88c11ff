"""Tests in forked processes have the same results as in one, and a dead process is a failure."""

import re
import subprocess
import sys
from pathlib import Path

from tools.lab.host import ROOT

GOOD = """
import pytest

@pytest.fixture(scope="module", autouse=True)
def once(tmp_path_factory):
    directory = tmp_path_factory.mktemp("once")
    yield
    directory.rmdir()

@pytest.mark.parametrize("number", range(40))
def test_good(number):
    print(number)

def test_skipped():
    pytest.skip("not here")
"""
BAD = "def test_bad():\n    print('seen')\n    assert 1 == 2\n"
DEADLY = "import os\n\ndef test_deadly():\n    os._exit(0)\n\ndef test_next():\n    pass\n"


SLOW = """
import threading
import time

def test_slow():
    threading.Thread(target=time.sleep, args=(5,), name="a sleeper", daemon=True).start()
    time.sleep(5)
"""


def run(directory: Path, *options: str) -> tuple[int, str]:
    """Run the tests of a directory; returns exit code and output."""
    command = [sys.executable, "-m", "pytest", "-p", "tools.checks.forked_tests", "--forks", "2"]
    done = subprocess.run(
        [
            *command,
            "-q",
            "-c",
            "/dev/null",
            "-p",
            "no:cacheprovider",
            "-p",
            "no:hypothesispytest",
            *options,
            str(directory),
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout


def test_tests_and_failures_are_counted(tmp_path: Path) -> None:
    (tmp_path / "test_good.py").write_text(GOOD)
    (tmp_path / "test_bad.py").write_text(BAD)
    code, said = run(tmp_path, "-rs")
    assert code == 1
    assert re.search(r"SKIPPED .*: not here", said)
    assert re.search(r"1 failed, 40 passed, 1 skipped", said)
    assert "assert 1 == 2" in said
    assert "seen" in said


def test_a_process_that_dies_fails_its_test(tmp_path: Path) -> None:
    (tmp_path / "test_deadly.py").write_text(DEADLY)
    code, said = run(tmp_path)
    assert code == 1
    assert "test_deadly" in said
    assert "the process ended during this test" in said
    assert "tests that did not run: 1" in said


def test_maxfail_stops_all_processes(tmp_path: Path) -> None:
    for number in range(40):
        (tmp_path / f"test_bad{number}.py").write_text(BAD)
    code, said = run(tmp_path, "--maxfail=2")
    assert code == 1
    assert "2 failed" in said


def test_a_timeout_is_reported_with_the_stacks_of_threads(tmp_path: Path) -> None:
    (tmp_path / "test_slow.py").write_text(SLOW)
    code, said = run(tmp_path, "--timeout=0.5")
    assert code == 1
    assert "Timeout (>0.5s)" in said
    assert "Stack of a sleeper" in said
