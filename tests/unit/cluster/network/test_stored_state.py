"""Saving, loading, and damaged files."""

from pathlib import Path

import pytest

from cluster.errors import FatalStorageError
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.stored_state import StoredState, load, save
from tests.unit.cluster.network.views import ingress, view


def test_a_state_can_be_loaded_again(tmp_path: Path) -> None:
    state = StoredState(
        view=view(ingress_view=ingress()),
        engine_networks={"e": "front000"},
        endpoints={
            "x": EngineEndpoint(
                engine_network="e", network_id="front000", address="10.0.1.9", prefix=24
            )
        },
    )
    directory = tmp_path / "netd"
    assert load(directory) == StoredState(is_partial=True)
    save(directory, state)
    assert load(directory) == state
    assert [path.name for path in directory.iterdir()] == ["network.json"]


@pytest.mark.parametrize("content", [b"", b"{", b'{"view": 1}', b'{"retained": ["\xff"]}'])
def test_a_damaged_file_counts_as_a_lost_one(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "network.json").write_bytes(content)
    assert load(tmp_path) == StoredState(is_partial=True)


def test_a_file_that_cannot_be_read_is_reported_with_a_workaround(tmp_path: Path) -> None:
    (tmp_path / "network.json").mkdir()
    with pytest.raises(FatalStorageError, match=r"network\.json: .* move it away"):
        load(tmp_path)
