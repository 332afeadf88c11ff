"""Marks the tests that cannot run as an ordinary user."""

import os

import pytest

needs_root = pytest.mark.skipif(
    os.geteuid() != 0, reason="needs root: it mounts, enters a namespace or changes owners"
)
