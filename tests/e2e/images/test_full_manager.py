"""The only manager announces that its disk is filling, and still starts when it is full."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tools.lab.cluster import MANAGER, Cluster, wait_for

MIB = 1 << 20


@pytest.fixture
def tight(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster, whose manager has a disk of its own."""
    cluster.lab.give_disk(MANAGER, 2000 * MIB)
    try:
        cluster.restore()
        yield cluster
    finally:
        cluster.lab.free_disk(MANAGER)
        cluster.lab.take_disk(MANAGER)


def warning(cluster: Cluster) -> str:
    found = json.loads(cluster.stack("cluster", "doctor", "--json", code=None).stdout)
    own = (one for one in found if one["Node"] == f"h{MANAGER}" and "filling" in one["Subject"])
    return "".join(one["Text"] for one in own)


def test_a_manager_warns_of_its_disk_and_leads_without_a_free_block_or_inode(
    tight: Cluster,
) -> None:
    lab = tight.lab
    lab.fill_inodes(MANAGER, 12_000)
    wait_for("the warning", lambda: "inodes used, most of all by other files" in warning(tight))

    for number in range(3):
        lab.kill_stackd(MANAGER)
        lab.fill_inodes(MANAGER)
        lab.fill_disk(MANAGER)
        lab.start_stackd(MANAGER)
        wait_for("the manager to lead", lambda: tight.api("GET", "/swarm"))
        tight.stack("node", "update", "--label-add", f"start{number}=yes", "h2")
    assert {"start0", "start1", "start2"} <= set(tight.node(2)["Spec"]["Labels"])
    for host in tight.hosts:
        tight.wait_for_node(host, "ready")
    tight.stack("image", "prune", "--yes")
