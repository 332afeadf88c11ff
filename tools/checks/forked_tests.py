"""A pytest plugin that shares tests among processes which are forked once all tests are imported.

`pytest -p tools.checks.forked_tests --forks 3` imports the tests once. With pytest-xdist each process
imports them for itself, which was a fifth of the CPU time of all tests that need only Python.

The processes take numbers of shares from a pipe, so that none idles while others have work.
"""

import gc
import itertools
import json
import os
import selectors
import signal
import sys
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
from _pytest.config import create_terminal_writer

MOST_TOGETHER = 30
"""Tests of one file that a process takes at once; fixtures of a file are made for each share."""

IN_ONE_SHARE = "tests/architecture/"
"""These tests share the parsed source, which each process would have to parse for itself."""

TOLD_S = 0.5  # a setup or teardown that passes is only reported if it takes so long
NUMBER_BYTES = 4

OBJECTS_BETWEEN_COLLECTIONS = 20_000
"""With Python's default of 700, tests spend much time in collections that find no garbage."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option that says how many processes run tests."""
    parser.addoption("--forks", type=int, default=0, help="processes that share the tests")


def pytest_configure() -> None:
    """Make garbage collections rarer, already while the tests are imported."""
    gc.set_threshold(OBJECTS_BETWEEN_COLLECTIONS)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Run the tests in forked processes; without the option pytest runs them."""
    forks = session.config.getoption("--forks")
    if not forks or session.config.option.collectonly or session.testsfailed:
        return None
    shares = shares_of(session.items)
    numbers, giver = os.pipe()
    os.write(giver, b"".join(n.to_bytes(NUMBER_BYTES, "big") for n in range(len(shares))))
    os.close(giver)
    directory = session.config._tmp_path_factory.getbasetemp()  # type: ignore[attr-defined]
    gc.collect()
    gc.freeze()  # the processes share the memory of what is there already
    children: dict[int, int] = {}
    try:
        for number in range(forks):
            reader, writer = os.pipe()
            pid = os.fork()
            if not pid:
                os.close(reader)
                work(session, taken(numbers, shares), writer, directory / f"process{number}")
            os.setpgid(pid, pid)  # Ctrl-C is for this process, which ends the others
            os.close(writer)
            children[pid] = reader
        follow(session, list(children.values()))
    finally:
        for pid, reader in children.items():
            os.killpg(pid, signal.SIGKILL)  # with what an interrupted test has started
            os.waitpid(pid, 0)
            os.close(reader)
        os.close(numbers)
    return True


def shares_of(items: Sequence[pytest.Item]) -> list[list[pytest.Item]]:
    """Divide tests into shares, each of one file, except for the first."""
    together = [item for item in items if item.nodeid.startswith(IN_ONE_SHARE)]
    others = (item for item in items if not item.nodeid.startswith(IN_ONE_SHARE))
    shares = [together]
    for _, group in itertools.groupby(others, key=lambda item: item.path):
        tests = list(group)
        shares += [tests[i : i + MOST_TOGETHER] for i in range(0, len(tests), MOST_TOGETHER)]
    return shares


def follow(session: pytest.Session, pipes: Sequence[int]) -> None:
    """Pass on what the processes report until they have ended, or too many tests have failed."""
    unread = dict.fromkeys(pipes, b"")
    begun: dict[int, tuple[str, Any]] = {}
    count = 0
    with selectors.DefaultSelector() as selector:
        for pipe in pipes:
            selector.register(pipe, selectors.EVENT_READ)
        while selector.get_map():
            for key, _ in selector.select():
                content = os.read(key.fd, 1 << 16)
                *lines, unread[key.fd] = (unread[key.fd] + content).split(b"\n")
                for line in lines:
                    event = json.loads(line)
                    if "begun" in event:
                        begun[key.fd] = event["begun"]
                        count += 1
                    elif event:
                        pass_on(session, event)
                    else:
                        selector.unregister(key.fd)
                if not content:
                    selector.unregister(key.fd)
                    if key.fd in begun:
                        pass_on(session, ended_during(*begun[key.fd]))
    if count != len(session.items):
        session.shouldfail = f"tests that did not run: {len(session.items) - count}"
        raise session.Failed(session.shouldfail)


def pass_on(session: pytest.Session, event: dict[str, Any] | pytest.TestReport) -> None:
    """Give a report to pytest as if the test had run here."""
    hook = session.config.hook
    config = session.config
    if isinstance(event, dict):
        event = hook.pytest_report_from_serializable(config=config, data=event)
        if isinstance(event.longrepr, list):  # the place and reason of a skip; JSON has no tuples
            event.longrepr = tuple(event.longrepr)
    hook.pytest_runtest_logreport(report=event)
    if session.shouldfail:
        raise session.Failed(session.shouldfail)


def ended_during(name: str, place: Any) -> pytest.TestReport:
    """The failure of a test that took its process with it."""
    return pytest.TestReport(
        name, tuple(place), {}, "failed", "the process ended during this test", "call"
    )


# ---- in the processes that run tests


def taken(numbers: int, shares: Sequence[list[pytest.Item]]) -> Iterator[pytest.Item]:
    """Take shares until none is left; gives their tests."""
    while number := os.read(numbers, NUMBER_BYTES):
        yield from shares[int.from_bytes(number, "big")]


def work(
    session: pytest.Session, items: Iterator[pytest.Item], writer: int, directory: Path
) -> None:
    """Run tests, report them, and end the process."""
    try:
        _work(session, items, writer, directory)
    except BrokenPipeError:  # the first process has been killed
        os._exit(1)
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def _work(
    session: pytest.Session, items: Iterator[pytest.Item], writer: int, directory: Path
) -> None:
    config = session.config
    capture: Any = config.pluginmanager.getplugin("capturemanager")
    capture.stop_global_capturing()  # its files are those of the other processes, too
    capture.start_global_capturing()
    config.pluginmanager.unregister(name="terminalreporter")
    directory.mkdir()
    config._tmp_path_factory._basetemp = directory  # type: ignore[attr-defined]
    reporter = Reporter(config, writer)
    config.pluginmanager.register(reporter, "terminalreporter")
    item = next(items, None)
    while item is not None:
        following = next(items, None)
        config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        item = following
    reporter.end()


class Reporter:
    """Writes reports into a pipe, in the place of pytest's own reporter."""

    def __init__(self, config: pytest.Config, pipe: int) -> None:
        self._config = config
        self._pipe = pipe
        # pytest-timeout prints the stacks of a test that ran into its limit here
        self._tw = create_terminal_writer(config, sys.stderr)

    def pytest_runtest_logstart(self, nodeid: str, location: tuple[str, int | None, str]) -> None:
        """Say which test begins."""
        self._write({"begun": [nodeid, location]})

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Say how a phase ended, unless it only says that nothing happened."""
        if report.passed and report.when != "call" and report.duration < TOLD_S:
            return
        hook = self._config.hook
        self._write(hook.pytest_report_to_serializable(config=self._config, report=report))

    def end(self) -> None:
        """Say that nothing more will come."""
        self._write({})

    def _write(self, event: dict[str, object]) -> None:
        line = json.dumps(event).encode() + b"\n"
        while line:
            line = line[os.write(self._pipe, line) :]
