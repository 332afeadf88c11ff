import pytest

from cluster.runtime import computation


@pytest.fixture(autouse=True)
def _computations_in_place(monkeypatch: pytest.MonkeyPatch) -> None:
    """These tests count iterations of the event loop, so it waits for each computation."""
    monkeypatch.setattr(computation, "_IN_PLACE_S", 60)
