"""The limits of a preview's containers."""

import pytest

from cluster.executor.payloads.preview_payload import with_preview_limits
from cluster.model.units import MIB_BYTES


@pytest.mark.parametrize(
    ("memory_mib", "asked", "given"),
    [
        (512, 0, 512),
        (512, -1, 512),
        (512, 9000, 512),
        (512, 20, 20),
        (6, 0, 32),
        (0, 0, 4096),
        (8192, 0, 4096),
    ],
)
def test_processes_follow_the_memory_limit(memory_mib: int, asked: int, given: int) -> None:
    host = {"Memory": memory_mib * MIB_BYTES, "PidsLimit": asked}
    assert with_preview_limits(host)["PidsLimit"] == given


def test_no_setting_puts_a_preview_before_other_containers() -> None:
    files = {"Name": "nofile", "Soft": 99, "Hard": 99}
    plain = {"Memory": 64 * MIB_BYTES, "Ulimits": [files]}
    greedy = plain | {
        "MemorySwap": -1,
        "CpuShares": 262144,
        "CpuRealtimeRuntime": 900_000,
        "BlkioWeight": 1000,
        "OomKillDisable": True,
        "OomScoreAdj": -1000,
        "Ulimits": [files, {**files, "Name": "rtprio"}],
    }
    assert with_preview_limits(greedy) == with_preview_limits(plain)
