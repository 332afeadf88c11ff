"""Keeps the parsed source, hundreds of megabytes, away from the garbage collector and other tests."""

import gc
from pathlib import Path

import pytest

from tests.architecture.source_trees import nodes_of, tree_of


def pytest_runtest_setup() -> None:
    gc.disable()  # the trees have no cycles, and to search them would take longer than to parse


def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    if nextitem is None or nextitem.path.parent != Path(__file__).parent:
        nodes_of.cache_clear()
        tree_of.cache_clear()
        gc.enable()
