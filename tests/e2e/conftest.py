"""Three hosts with one cluster for all end-to-end tests of a part, reset before each test."""

import contextlib
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tools.lab.cluster import Cluster, three_hosts
from tools.lab.evidence import save_evidence
from tools.lab.host import ROOT, LabError
from tools.lab.warm_commands import WarmCommands

Measure = Callable[[str], AbstractContextManager[None]]

# A second lab beside that of the demo: directory, addresses and namespaces of its own.
NAME, SUBNET = "e2e", "10.76.0.0/24"
TEST_LIMIT_S = 900  # against tests that hang; the first one waits for the hosts as well


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark every test of this directory, and give it time for making hosts and restoring them."""
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.e2e)
            if item.get_closest_marker("timeout") is None:
                item.add_marker(pytest.mark.timeout(TEST_LIMIT_S))


def pytest_runtest_makereport(item: pytest.Function, call: pytest.CallInfo[None]) -> None:
    """Keep the logs of the shared hosts when a test fails, before its fixtures clean up."""
    has_failed = call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception)
    cluster = (item.funcargs or {}).get("hosts")
    if has_failed and isinstance(cluster, Cluster):
        with contextlib.suppress(OSError, LabError):  # an error in a hook would end the whole run
            save_evidence(cluster.lab, ROOT / ".lab/results" / item.originalname)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print what was measured."""
    reports = [r for kind in ("passed", "failed") for r in terminalreporter.stats.get(kind, [])]
    lines = [
        f"{value:>7}  {name}" for r in reports for name, value in getattr(r, "user_properties", ())
    ]
    if lines:
        terminalreporter.section("measured in the lab")
        terminalreporter.write_line("\n".join(lines))


@pytest.fixture(scope="session", autouse=True)
def warm_commands() -> Iterator[None]:
    """Have `Cluster.stack` fork its commands, of which a run has thousands."""
    with contextlib.closing(WarmCommands()) as commands:
        Cluster.warm_commands = commands
        yield
        Cluster.warm_commands = None


@pytest.fixture(scope="session")
def hosts() -> Iterator[Cluster]:
    """Three hosts with the examples' images, and a cluster of them, in any state."""
    with three_hosts(NAME, SUBNET) as cluster:
        yield cluster


@pytest.fixture
def cluster(hosts: Cluster) -> Cluster:
    """The cluster of the manager h1 and the workers h2 and h3, all ready, without services and data."""
    hosts.restore()
    hosts.remove_data()
    return hosts


@pytest.fixture
def measure(record_property: Callable[[str, object], None]) -> Measure:
    """Write down how long a part of the test took."""

    @contextlib.contextmanager
    def measuring(what: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        record_property(what, f"{time.monotonic() - began:.2f} s")

    return measuring
