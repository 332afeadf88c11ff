"""The lab of the tests of backup runs."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.volume_trees import MIB
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab
from tests.unit.cluster.features.volumes.volume_nodes import connected


@pytest.fixture
def names() -> tuple[str, ...]:
    """The volumes of the lab. Each one costs a run its own connections and processes."""
    return NAMES


@pytest.fixture
def size_bytes() -> int:
    """The size of the one file in each volume."""
    return 2 * MIB


@pytest.fixture
async def lab(
    tmp_path: Path, names: tuple[str, ...], size_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Lab]:
    # No power fails here, and each run would write out all that the machine has written.
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)
    lab = Lab(tmp_path, names, size_bytes)
    async with connected(lab.requests, lab.nodes.values()) as lab.addr:
        yield lab


@pytest.fixture(autouse=True)
def no_wait_for_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    """These nodes report only when a test says so."""
    monkeypatch.setattr("cluster.features.volumes.leader.transfers.REPORTING_S", 0)
