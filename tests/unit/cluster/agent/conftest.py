"""Shortens what an agent waits for before it tries again."""

import pytest

from cluster.agent import node_networks, task_runner, worker


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (node_networks, task_runner, worker):
        monkeypatch.setattr(module, "RETRY_PAUSE_S", 0.01)
