"""Options and fixtures of all tests."""

import os

import pytest
from hypothesis import HealthCheck, is_hypothesis_test, settings
from hypothesis.internal.conjecture import providers

from cluster.daemon.interpreter.process_settings import raise_file_limit
from tools.lab.host import DOCKER_CLIENT
from tools.lab.programs import tool
from tools.support.random_cases import cases, first_seed

raise_file_limit()  # as the daemons do, of which tests run parts; shells begin with 1024

# Hypothesis would mix the literals of all imported modules into its data. The cases of a test would
# then depend on the tests that ran before it, and change with any edit of the source.
NO_LITERALS = providers.Constants()
assert hasattr(providers, "_get_local_constants")
providers._get_local_constants = lambda: NO_LITERALS

# A busy machine makes data slowly; that is no fault of the tests.
BUSY = [HealthCheck.too_slow]
settings.register_profile(
    "stackyard",
    derandomize=first_seed() == 0,
    database=None,  # examples of earlier runs would change the next one
    deadline=None,
    max_examples=cases(100),
    suppress_health_check=BUSY,
)
settings.load_profile("stackyard")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite", action="store_true", help="write the present output into scenario files"
    )
    parser.addoption(
        "--seed", type=int, default=None, help="run the simulations with this one seed only"
    )


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    if first_seed():
        config.option.hypothesis_seed = str(first_seed())


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Mark the tests that `scripts/check --search` runs: those of Hypothesis, and those with seeds."""
    for item in items:
        takes_seeds = not {"seed", "only_seed"}.isdisjoint(item.fixturenames)
        if takes_seeds or is_hypothesis_test(item.obj):
            item.add_marker("random")


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Give the tests on real engines the fetched `docker` command, before their fixtures run."""
    if not item.get_closest_marker("integration") and not item.get_closest_marker("e2e"):
        return
    tool("docker-client")
    first = f"{DOCKER_CLIENT.parent}{os.pathsep}"
    os.environ["PATH"] = first + os.environ["PATH"].removeprefix(first)


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    return bool(request.config.getoption("--rewrite"))


@pytest.fixture
def only_seed(request: pytest.FixtureRequest) -> int | None:
    seed: int | None = request.config.getoption("--seed")
    return seed
