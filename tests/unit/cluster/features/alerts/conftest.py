"""The fixture of the tests of alerts."""

import pytest

from cluster.features.alerts import leader
from tests.unit.cluster.features.alerts.alerted_world import World


@pytest.fixture
def world(monkeypatch):
    made = World()
    monkeypatch.setattr(leader, "send", made.send)
    return made
