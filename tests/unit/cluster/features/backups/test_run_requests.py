"""`stack backup run` starts nothing for a token."""

from pathlib import Path
from typing import Any

import pytest

from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client

pytestmark = pytest.mark.with_features

RUN = ("POST", "/stackyard/volumes/shop_data/backup")


@pytest.mark.parametrize("rights", [{"Stacks": ["shop"]}, {"ReadOnly": True}])
async def test_a_token_starts_no_run_not_even_for_its_own_stack(
    tmp_path: Path, rights: dict[str, Any]
) -> None:
    async with cluster_client(HeaderClient, MemoryNode(), ManualClock(), tmp_path) as api:
        status, said = await api(*RUN)
        assert (status, "volume shop_data not found" in said["message"]) == (404, True)
        _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", **rights})
        api.token = made["Token"]
        status, said = await api(*RUN)
    assert (status, "may not send" in said["message"]) == (403, True)
