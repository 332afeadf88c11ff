"""The command behind `scripts/test`: the tests on real engines, in parts side by side.

Real engines keep tests waiting most of the time, so several parts share the machine. A test that fails
fails the run. Only those in `unstable_tests.py` run once more, at the end, when a core is free.
`scripts/test quick` runs a selection that touches every feature in about ten minutes.
"""

import argparse
import contextlib
import dataclasses
import os
import shutil
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from threading import Lock

from tools.checks.engine_parts import NO_ENGINE, PARTS, Part, files_of
from tools.checks.outcome_log import WITHOUT_VARIANTS, TestRecord, read_outcomes
from tools.checks.part_results import PartResult, Run
from tools.checks.quick_tests import QUICK, quick_parts
from tools.checks.stray_files import watched_paths
from tools.checks.unstable_tests import UNSTABLE
from tools.lab import seccomp
from tools.lab.host import ROOT, LabError
from tools.lab.image_store import keep_images
from tools.lab.lab import Lab
from tools.lab.programs import REQUIRE_TOOLS

RESULTS = ROOT / ".lab/results"
CORES = os.cpu_count() or 1
AT_ONCE = CORES + 2
"""Enough to keep the cores busy. With more, tests on a slow machine run into their time limits."""
NAMES = (QUICK, *(part.name for part in PARTS))
WITH_DOCKERS_SECCOMP = ("one-engine", "data-plane", "hosts", "upgrade")
"""The parts whose engines keep Docker's own profile in a reduced run."""
SLOWEST = 10
FAILURE_LINES = 80
FIRST_ERROR_LINES = 8
ERROR_LINE_CHARACTERS = 500
IMAGES = ("hello", "guestbook")


class Pytest:
    """Runs pytest for parts, and ends what runs when it is closed."""

    def __init__(self) -> None:
        self._running: set[subprocess.Popen[bytes]] = set()
        self._lock = Lock()
        self._is_closed = False

    def run(self, result: PartResult, what: Sequence[str]) -> None:
        """Run tests with hosts and engines as their part has them, and add the run to its result."""
        name = f"{result.part.name}-{len(result.runs) + 1}"
        log = RESULTS / f"{name}.log"
        outcomes = RESULTS / f"{name}.jsonl"
        command = [sys.executable, "-m", "pytest", "-q", "-m", result.part.marks]
        command += ["-p", "tools.checks.outcome_log", "--outcomes", str(outcomes), *what]
        environment = {
            **os.environ,
            "STACKYARD_LAB": str(ROOT / ".lab" / f"of-{result.part.name}"),
            "STACKYARD_LAB_ENGINE": result.part.engine,
            REQUIRE_TOOLS: "1",
            seccomp.VARIABLE: "1" if result.part.has_short_seccomp else "",
            "GOMAXPROCS": "1",  # on busy cores, more threads only cost Docker's programs CPU time
        }
        environment.pop("PYTHONDONTWRITEBYTECODE", None)  # parts would compile the same modules
        if result.part.engine == NO_ENGINE:
            environment["PYTHONHASHSEED"] = "0"  # as in scripts/check
        began = time.monotonic()
        with log.open("wb") as output:
            with self._lock:
                if self._is_closed:
                    return
                process = subprocess.Popen(
                    command,
                    cwd=ROOT,
                    env=environment,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    start_new_session=True,
                )
                self._running.add(process)
            code = process.wait()
            with self._lock:
                self._running.discard(process)
        text = log.read_text(errors="replace")
        result.runs.append(Run(code, time.monotonic() - began, read_outcomes(outcomes), text))

    def close(self) -> None:
        """Interrupt what runs and wait for it, so that it takes its hosts down."""
        with self._lock:
            self._is_closed = True
            running = list(self._running)
        for process in running:
            with contextlib.suppress(ProcessLookupError):
                process.send_signal(signal.SIGINT)
        for process in running:
            process.wait()


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the parts that are named, or all; the exit code says whether a test has failed."""
    parser = argparse.ArgumentParser(prog="scripts/test", description=__doc__)
    parser.add_argument("parts", metavar="PART", nargs="*", help=", ".join(NAMES))
    parser.add_argument("--at-once", type=int, default=AT_ONCE, help="parts side by side")
    parser.add_argument(
        "--reduced",
        action="store_true",
        help="leave out costly variants of tests, and give most engines a short seccomp profile",
    )
    options = parser.parse_args(arguments)
    try:
        parts = parts_named(options.parts)
    except ValueError as error:
        parser.error(str(error))
    if options.reduced:
        parts = [reduced(part) for part in parts]
    shutil.rmtree(RESULTS, ignore_errors=True)
    RESULTS.mkdir(parents=True)
    # A shell may have started this in the background with SIGINT ignored, which pytest would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    before = watched_paths()
    prepare_images(releases_of(parts))
    with contextlib.closing(Pytest()) as pytest:
        results = run_parts(pytest, parts, at_once=max(1, options.at_once))
    code = print_summary(results)
    (RESULTS / "cpu_seconds.txt").write_text(cpu_table(results))
    stray = sorted(map(str, watched_paths() - before))
    print_list("Failed: the tests created these paths outside the checkout", stray)
    return 1 if stray else code


def parts_named(names: Sequence[str]) -> list[Part]:
    """Return the parts that the command line names, or all if it names none.

    Raises:
        ValueError: a name is unknown, or `quick` has others beside it.
    """
    wanted = set(names)
    if unknown := wanted - set(NAMES):
        raise ValueError(
            f"no such part: {', '.join(sorted(unknown))}; there are {', '.join(NAMES)}"
        )
    if wanted == {QUICK}:
        return quick_parts()
    if QUICK in wanted:
        raise ValueError(f"{QUICK} is a selection from the parts; run it alone")
    return [part for part in PARTS if not wanted or part.name in wanted]


def reduced(part: Part) -> Part:
    """Return a part without the tests that are marked as variants, and with cheaper engines."""
    return dataclasses.replace(
        part,
        marks=f"({part.marks}) and {WITHOUT_VARIANTS}",
        has_short_seccomp=part.name not in WITH_DOCKERS_SECCOMP,
    )


def releases_of(parts: Sequence[Part]) -> set[str]:
    """Return the releases of Docker that the hosts of these parts have."""
    engines = [part.engine for part in parts if part.engine != NO_ENGINE]
    return {release for engine in engines for release in engine.split(",")}


def prepare_images(releases: Iterable[str]) -> None:
    """Have one engine of each release load the images that most tests use, for all other hosts."""

    def prepare(release: str) -> None:
        try:
            with Lab(f"images-{release.replace('.', '-')}", engine=release) as lab:
                lab.down()  # what a run that was killed has left
                lab.up(1, images=IMAGES)
                lab.kill_engine(1, signal.SIGTERM)
                keep_images(lab.host(1), release)
        except (LabError, OSError) as error:  # as on another file system
            print(f"scripts/test: each host of engine {release} loads its images: {error}")

    with ThreadPoolExecutor() as pool:
        list(pool.map(prepare, releases))


def run_parts(
    pytest: Pytest, parts: Sequence[Part], *, at_once: int, cores: int = CORES
) -> list[PartResult]:
    """Run parts side by side, and repeat unstable tests when fewer parts run than there are cores."""
    results = [PartResult(part) for part in parts]
    waiting = [(result, files_of(result.part)) for result in results]
    running: dict[Future[None], PartResult] = {}

    def has_room_for(result: PartResult) -> bool:
        most = min(at_once, cores) if result.runs else at_once
        return len(running) < most

    with ThreadPoolExecutor(at_once) as pool:
        try:
            while waiting or running:
                while waiting and has_room_for(waiting[0][0]):
                    result, what = waiting.pop(0)
                    running[pool.submit(pytest.run, result, what)] = result
                for ended in wait(running, return_when=FIRST_COMPLETED).done:
                    result = running.pop(ended)
                    ended.result()
                    print_run(result)
                    if what := result.to_run_again():
                        waiting.append((result, what))
        except BaseException:
            pytest.close()
            raise
    return results


def print_run(result: PartResult) -> None:
    """Print how the last run of a part ended, with its errors, as a time limit may cut off the summary."""
    run = result.runs[-1]
    counts = [
        f"{run.count(outcome)} {outcome}"
        for outcome in ("passed", "failed", "unfinished", "skipped", "left out")
        if run.count(outcome)
    ]
    if not run.is_whole:
        counts.append(f"broke off with exit code {run.code}")
    again = "again, " if len(result.runs) > 1 else ""
    name = result.part.name
    if result.part.engine != NO_ENGINE:
        name += f" (engine {result.part.engine})"
    print(f"{as_minutes(run.seconds)}  {name}: {again}{', '.join(counts)}")
    for record in result.failed:
        print("\n".join(f"        {line}" for line in error_of(record)))
    sys.stdout.flush()


def print_summary(results: Sequence[PartResult]) -> int:
    """Print failures, what was measured, what was slowest and what is unstable; give the exit code."""
    settled = [record for result in results for record in result.settled.values()]
    unstable = [record for result in results for record in result.unstable]
    failed = [record for result in results for record in result.failed]
    failed += [
        TestRecord(f"{result.part.name}, which broke off", text=result.runs[-1].last_lines)
        for result in results
        if result.broke_off
    ]
    for record in (*unstable, *failed):
        print_failure(record)
    print_list("Measured", [f"{v:>9}  {n}" for r in settled for n, v in r.measured])
    print_list("Slowest parts", slowest_parts(results))
    slowest = sorted((*settled, *failed), key=lambda record: -record.seconds)[:SLOWEST]
    print_list(
        "Slowest tests",
        [f"{r.seconds:7.1f} s, {r.cpu_seconds:5.1f} of CPU  {r.name}" for r in slowest],
    )
    skipped = [record for record in settled if record.outcome == "skipped"]
    print_list("Skipped", [f"{r.name}: {r.text}" for r in skipped])
    print_list(
        "Unstable: failed, and passed when run again",
        [f"{r.name}: {UNSTABLE[r.name]}" for r in unstable],
    )
    print_list("Failed", [r.name for r in failed])
    first_failures = [result.failed[0] for result in results if result.failed]
    print_list("First error of each part", [line for r in first_failures for line in error_of(r)])
    if left_out := sum(len(result.left_out) for result in results):
        print(f"\n{left_out} costly variants were left out; `sudo scripts/test` runs them too")
    passed = len(settled) - len(skipped)
    print(f"\n{passed} passed, {len(failed)} failed, {len(skipped)} skipped")
    return 1 if failed or not passed else 0


def slowest_parts(results: Sequence[PartResult]) -> list[str]:
    """Return a line for each of the parts that took longest, with their repeated runs."""
    slowest = sorted(results, key=lambda result: result.seconds, reverse=True)[:SLOWEST]
    return [
        f"{as_minutes(result.seconds)}, {as_minutes(result.cpu_seconds)} of CPU  {result.part.name}"
        for result in slowest
    ]


def cpu_table(results: Sequence[PartResult]) -> str:
    """Return the CPU seconds of each part, and below it those of its files, largest first."""
    lines = ["# CPU seconds of each part and file, as scripts/test writes them to .lab/results."]
    for result in sorted(results, key=lambda result: -result.cpu_seconds):
        of_files: defaultdict[str, float] = defaultdict(float)
        for record in result.settled.values():
            of_files[record.name.partition("::")[0]] += record.cpu_seconds
        lines += ["", f"{result.cpu_seconds:5.0f}  {result.part.name}"]
        for file in sorted(of_files, key=lambda file: -of_files[file]):
            lines.append(f"{of_files[file]:5.0f}    {file}")
    return "\n".join(lines) + "\n"


def as_minutes(duration_s: float) -> str:
    """Return a duration as minutes and seconds, such as ` 12:05`."""
    minutes, seconds = divmod(round(duration_s), 60)
    return f"{minutes:3}:{seconds:02}"


def print_failure(record: TestRecord) -> None:
    """Print the end of what a failed test said, and the beginning of a longer error."""
    lines = record.text.splitlines()
    print(f"\n==== {record.name}")
    if len(lines) > FAILURE_LINES:
        errors = [line for line in lines[:-FAILURE_LINES] if line.startswith("E ")]
        for line in errors[:FIRST_ERROR_LINES]:
            print(line[:ERROR_LINE_CHARACTERS])
        print(f"… {len(lines) - FAILURE_LINES} lines before these are in {RESULTS}")
    print("\n".join(lines[-FAILURE_LINES:]))


def error_of(record: TestRecord) -> list[str]:
    """Return a test's name and the end of its error, as a build machine may show only last lines."""
    errors = [line for line in record.text.splitlines() if line.startswith("E ")]
    return [record.name, *(line[:ERROR_LINE_CHARACTERS] for line in errors[-FIRST_ERROR_LINES:])]


def print_list(title: str, lines: Sequence[str]) -> None:
    """Print a list with its title, or nothing when it is empty."""
    if lines:
        print(f"\n{title}:")
        print("\n".join(f"  {line}" for line in lines))


if __name__ == "__main__":
    sys.exit(main())
