"""The fixtures of the API's tests for the routes of features, and one for tests of moves."""

from unittest.mock import Mock

import pytest

from tests.unit.cluster.api.conftest import api, engine_says, local_node, manager, with_engine

__all__ = ["api", "engine_says", "local_node", "manager", "with_engine"]


@pytest.fixture(autouse=True)
def old_copies_keep_their_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """A move would wait for nodes that report nothing here; see `backups/test_old_copies.py`."""
    monkeypatch.setattr("cluster.features.volumes.leader.old_copies.leave_old_copies", Mock())
