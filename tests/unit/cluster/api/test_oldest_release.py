"""Whichever command moves the cluster to a newer stored format says so, and no other does."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.store.formats import FIRST_RELEASES, NEWEST_FORMAT
from stack.cli.main import run
from tests.compat.memory_node import MemoryNode
from tests.unit.cluster.api.api_client import Client


def test_each_format_has_its_release() -> None:
    assert list(FIRST_RELEASES) == list(range(1, NEWEST_FORMAT + 1))


@pytest.mark.with_features
async def test_only_the_first_use_of_a_newer_feature_gets_a_note(
    manager: Client, local_node: MemoryNode, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def errors_of(line: str) -> str:
        words = ["-H", f"unix://{tmp_path}/stackd.sock", *line.split()]
        code = await asyncio.to_thread(run, words)
        errors = capsys.readouterr().err
        assert code == 0, errors
        return errors

    await local_node.store().update(
        lambda tx: tx.update(replace(tx.state.cluster, stored_format=3))
    )
    assert "downgraded" not in await errors_of("backup rate 10")
    assert "feature of 0.5.0, and cannot be downgraded" in await errors_of(
        "cluster logs limit --max-age 3d"
    )
    assert "downgraded" not in await errors_of("cluster logs limit --max-age 4d")
