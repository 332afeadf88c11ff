"""Some random inputs for each target of `scripts/fuzz`, which tries them for minutes."""

import pytest

from tests.support.random_input import TARGETS, run
from tools.support.random_cases import cases, seeds


@pytest.mark.parametrize("name", TARGETS)
def test_random_input_causes_no_crash_hang_or_wrong_result(
    name: str, only_seed: int | None
) -> None:
    (seed,) = seeds(1, only_seed)
    print(f"--seed {seed}")
    run(TARGETS[name], seed, cases(300))
