"""A plugin of pytest for `file_tests`, which keeps only the tests that handle real files."""

import pytest


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Keep the tests that get a temporary directory, by themselves or through a fixture."""
    items[:] = [item for item in items if "tmp_path_factory" in item.fixturenames]
