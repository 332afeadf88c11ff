"""The command `scripts/check`: static checks beside the tests that need no engine.

The static checks run one after the other while the tests do: together they keep two cores busy.
"""

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tools.checks.seed_search import search
from tools.support.random_cases import ALL_CASES

ROOT = Path(__file__).parents[2]
JAVASCRIPT = ("cluster", "tests")
SHELL = (".ci", "cluster", "compose_examples", "packaging", "scripts", "stack", "tests", "tools")
WAITING_WORKERS = 3
"""Processes beyond one for each core, because some tests wait."""
MOST_WORKERS = 16
"""Each comes to need 100 MB of its own."""


@dataclass(frozen=True)
class Check:
    """One command, and what to do when it fails."""

    name: str
    command: Sequence[str]
    way_out: str


@dataclass(frozen=True)
class Result:
    part: Check
    has_passed: bool
    wall_s: float
    cpu_s: float


def main(arguments: Sequence[str] | None = None) -> int:
    """Run all parts; return the exit code."""
    parser = argparse.ArgumentParser(
        prog="scripts/check",
        description="Run everything that needs no engine: format, lint, types, imports, the manual, fast tests.",
    )
    parser.add_argument(
        "--all-cases",
        action="store_true",
        help="try all random cases, not a tenth of them, and run the slow tests too",
    )
    parser.add_argument("--slow", action="store_true", help="run the tests marked as slow too")
    parser.add_argument(
        "--search",
        type=float,
        metavar="MINUTES",
        help="run only the random tests and simulations, with fresh seeds, for about so long",
    )
    parser.add_argument("--jobs", type=int, help="processes that share the tests")
    parser.add_argument("places", metavar="PATH", nargs="*", help="search only in these tests")
    options = parser.parse_args(arguments)
    if options.places and options.search is None:
        parser.error("paths need --search; to run some tests once, use .venv/bin/pytest PATH")
    if options.jobs is not None and options.jobs < 1:
        parser.error(f"--jobs: {options.jobs} is below 1")
    if options.all_cases:
        os.environ[ALL_CASES] = "1"
    # A shell that started this in the background has SIGINT ignored, which the tests would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    cores = len(os.sched_getaffinity(0))
    if options.search is not None:
        return search(options.places, minutes=options.search, jobs=options.jobs or cores)
    workers = options.jobs or min(cores + WAITING_WORKERS, MOST_WORKERS)
    return check(static_parts(), tests_part(workers, with_slow=options.slow or options.all_cases))


def static_parts() -> list[Check]:
    """Return the checks that read the source without running it."""
    programs = python_programs()
    return [
        Check("format", ["ruff", "format", "--check", ".", *programs], "run scripts/format"),
        Check("lint", ["ruff", "check", "-q", ".", *programs], "scripts/format fixes a part of it"),
        Check("shell", ["shellcheck", *shell_scripts()], "fix what shellcheck names above"),
        Check("js", ["oxlint", *JAVASCRIPT], "fix what oxlint names above"),
        Check("manual", ["mkdocs", "build"], "scripts/manual repeats it"),
        Check("types", ["mypy", "--no-error-summary"], "fix what mypy names above"),
        Check(
            "imports",
            ["lint-imports", "--no-logo"],
            "docs/architecture.md says who may import whom",
        ),
    ]


def tests_part(workers: int, *, with_slow: bool) -> Check:
    """Return the run of the tests that need no engine, shared among so many processes.

    Those with the mark `slow` are left to `scripts/test`, unless they are asked for.
    """
    marks = "not e2e and not integration"
    if not with_slow:
        marks += " and not slow"
    return Check(
        "tests",
        [
            *("pytest", "-q", "--tb=short", "--maxfail=20", "--durations=10"),
            *("-p", "tools.checks.forked_tests", "--forks", str(workers)),
            *("-m", marks),
            # All of these are left out by their marks; to import them takes seconds.
            *("--ignore=tests/e2e", "--ignore=tests/integration"),
        ],
        "run those that failed again with .venv/bin/pytest --last-failed",
    )


def python_programs() -> list[str]:
    """Return the Python programs without the .py ending, which the tools do not find."""
    files = [*(ROOT / "scripts").iterdir(), *(ROOT / "scripts/bench").iterdir()]
    return sorted(
        path.relative_to(ROOT).as_posix()
        for path in files
        if path.is_file() and not path.suffix and b"python" in path.read_bytes().split(b"\n")[0]
    )


def shell_scripts() -> list[str]:
    """Return the shell scripts, which are known by their ending or their first line."""

    def is_script(path: Path) -> bool:
        if path.suffix:
            return path.suffix == ".sh"
        with path.open("rb") as file:
            return bool(re.match(rb"#!.*\b(ba)?sh\b", file.readline(100)))

    files = (path for top in SHELL for path in (ROOT / top).rglob("*") if path.is_file())
    return sorted(path.relative_to(ROOT).as_posix() for path in files if is_script(path))


def check(static: Sequence[Check], tests: Check) -> int:
    """Run the static parts beside the tests, and say how long each took and what to do."""
    environment = dict(os.environ)
    environment["PATH"] = f"{ROOT / '.venv/bin'}:{environment['PATH']}"
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # the next run starts sooner with it
    environment["PYTHONHASHSEED"] = "0"  # sets have the same order in each run
    beside = ThreadPoolExecutor(1)
    try:
        running = [beside.submit(run, part, environment) for part in static]
        result = run(tests, environment, is_shown=True)
        results = [*(one.result() for one in running), result]
    finally:
        beside.shutdown(cancel_futures=True)  # Ctrl-C reaches what runs, and nothing more begins
    print("\npart      result    wall     CPU")
    for one in results:
        word = "passed" if one.has_passed else "FAILED"
        print(f"{one.part.name:<9} {word} {one.wall_s:5.0f} s {one.cpu_s:5.0f} s")
    failed = [one.part for one in results if not one.has_passed]
    for part in failed:
        print(f"scripts/check: {part.name} failed: {part.way_out}")
    return 1 if failed else 0


def run(part: Check, environment: Mapping[str, str], *, is_shown: bool = False) -> Result:
    """Run a part; unless its output is shown as it comes, print it when the part has failed."""
    began = time.monotonic()
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            part.command,
            cwd=ROOT,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=None if is_shown else output,
            stderr=None if is_shown else subprocess.STDOUT,
        )
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode and not is_shown:
            output.seek(0)
            text = output.read().decode(errors="replace").strip()
            print(f"\n---- {part.name}\n{text}\n----", flush=True)
    return Result(
        part=part,
        has_passed=process.returncode == 0,
        wall_s=time.monotonic() - began,
        cpu_s=usage.ru_utime + usage.ru_stime,
    )


if __name__ == "__main__":
    sys.exit(main())
