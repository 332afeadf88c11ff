"""Options and fixtures of all tests."""

from __future__ import annotations

import os

import pytest
from hypothesis import HealthCheck, settings

from cluster.daemon.old_python import fix_timeouts
from cluster.daemon.process_settings import raise_file_limit
from tests.support.random_cases import cases

fix_timeouts()
raise_file_limit()  # as the daemons do, of which tests run parts; shells begin with 1024

# A run that decides about a change gives the same answer each time; at a desk a few new cases are
# tried in each run.
# A busy machine makes data slowly; that is no fault of the tests.
BUSY = [HealthCheck.too_slow]
settings.register_profile(
    "stackyard",
    derandomize=bool(os.environ.get("CI")),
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


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    return bool(request.config.getoption("--rewrite"))


@pytest.fixture
def only_seed(request: pytest.FixtureRequest) -> int | None:
    seed: int | None = request.config.getoption("--seed")
    return seed
