"""How many cases the random tests try, and with which seeds.

By default they try a tenth of their cases, and the same ones in each run. `scripts/check --all-cases`
asks for all of them, and `scripts/check --search` for other seeds.
"""

import argparse
import os
from collections.abc import Iterable

import pytest

ALL_CASES = "STACKYARD_ALL_CASES"
"""The environment variable that asks for all cases."""

FIRST_SEED = "STACKYARD_FIRST_SEED"
"""The environment variable with the seed at which each random test begins."""


def cases(count: int) -> int:
    """Return a tenth of `count`, but at least ten; all of it where all cases are asked for."""
    return count if os.environ.get(ALL_CASES) else min(count, max(10, count // 10))


def first_seed() -> int:
    """Return the seed at which each random test begins, which is 0 except in a search."""
    return int(os.environ.get(FIRST_SEED) or 0)


def seeds(count: int, only_seed: int | None = None) -> range:
    """Return `count` seeds in a row, or only the one that `pytest --seed` has named."""
    if only_seed is not None:
        return range(only_seed, only_seed + 1)
    return range(first_seed(), first_seed() + count)


def slow_after(count: int, values: Iterable[object]) -> list[object]:
    """Return parameters of a test: `scripts/check` runs the first `count`, `scripts/test` all."""
    listed = list(values)
    later = [pytest.param(value, marks=pytest.mark.slow) for value in listed[count:]]
    return [*listed[:count], *later]


def seed_range(text: str) -> range:
    """Read the option `--seeds` of a command."""
    first, dots, last = text.partition("..")
    try:
        return range(int(first), int(last if dots else first) + 1)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r}: a seed, or a range like 0..9999") from None


def variants_after(count: int, values: Iterable[object]) -> list[object]:
    """Do as `slow_after`, but leave the later values out of `.ci/run` too."""
    listed = list(values)
    marks = [pytest.mark.slow, pytest.mark.variant(of="its first cases")]
    return [*listed[:count], *(pytest.param(value, marks=marks) for value in listed[count:])]
