"""A real Docker Swarm becomes a cluster node by node, by the commands of the manual's page."""

import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.migrate.swarm_shop import LIMIT_S, NAMES, PAGE, SwarmShop
from tests.support.typed_commands import named_block, replaced
from tools.lab.cluster import wait_for
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SshHosts
from tools.lab.systemd_host import SYSTEMD
from tools.support.packages import release_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # hosts install their packages
    pytest.mark.variant(of="test_a_stack_moves_from_a_real_docker_swarm"),
]

DOCUMENT = "docs/reference/from-swarm.md"
REMOVED_LINES = re.compile(r".*(mode: host|mode: dnsrr|placement:|constraints:|== h1).*\n")
"""What the page tells the user to remove from the imported file."""
LEAVE = "ssh root@h3 docker swarm leave\n"
REPEATED_LEAVE = f"for try in 1 2 3 4 5; do {LEAVE.strip()} && break; sleep 3; done\n"
"""The page says to repeat this line if the demotion has not reached the node yet."""


@pytest.fixture(params=["20.10", "newest"])
def shop(request: pytest.FixtureRequest) -> Iterator[SwarmShop]:
    with Lab("from-swarm", subnet="10.63.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        made = SwarmShop(SshHosts(lab, with_engine=(1, 2, 3)))
        made.open(request.param)
        yield made


def test_a_swarm_moves_node_by_node_and_keeps_all_rows(shop: SwarmShop, tmp_path: Path) -> None:
    package = shutil.copy(release_archive(), tmp_path)
    in_the_lab = {
        ".example.com": "",
        "node add": f"node add --package={package}",
        LEAVE: REPEATED_LEAVE,
    }

    def follow(step: str) -> str:
        return shop.type(replaced(named_block(DOCUMENT, step), in_the_lab))

    def wait_for_pages(*names: str) -> None:
        wait_for("the pages", lambda: {*map(shop.page, names)} == {PAGE}, limit_s=LIMIT_S)

    rows = shop.add_rows("h1")
    follow("free")
    follow("prepare")
    wait_for_pages("h1", "h2")
    file = shop.directory / "shop/docker-compose.yml"
    file.write_text(REMOVED_LINES.sub("", file.read_text()))

    rows |= shop.add_rows("h1")
    began_at_s = time.monotonic()
    follow("switch")
    print(f"MEASURED: the switch took {time.monotonic() - began_at_s:.0f} s")
    wait_for_pages("h3")
    assert shop.rows("h3") == rows

    follow("back")
    wait_for_pages("h1", "h2")
    assert not shop.containers("h3", "db")
    rows |= shop.add_rows("h1")
    assert shop.rows("h1") == rows

    follow("switch")
    wait_for_pages("h3")
    assert shop.rows("h3") == rows
    rows |= shop.add_rows("h3")

    said = follow("join")
    assert "3 nodes, with 3 managers" in said
    assert "No problems found" in said
    wait_for_pages(*NAMES)
    moved_to = [name for name in ("h1", "h2") if shop.containers(name, "web")]
    assert moved_to
    assert all(map(shop.reaches_database, moved_to))
    assert not shop.containers("h1", "db"), "the outdated copy of the volume is not used"

    follow("tidy")
    shop.type("stack volume move shop_data h1")
    assert shop.rows("h1") == rows
