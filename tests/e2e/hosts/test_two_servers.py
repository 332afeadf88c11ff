"""The second of two servers takes over from the first, by the commands that the client prints.

With `-s`, the lines that begin with MEASURED have the figures of the guide's table.
"""

import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.hosts.paired_site import Shop, report
from tests.e2e.hosts.rebooted_site import STACK
from tests.support.terminal_session import TerminalSession
from tools.lab.cluster import wait_for
from tools.lab.host import environment
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SshHosts
from tools.lab.systemd_host import SYSTEMD
from tools.support.packages import release_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # hosts install their packages
    pytest.mark.variant(of="test_a_cluster_can_be_recovered_after_the_loss_of_its_quorum"),
]

LIMIT_S = 600


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the package, which a build of a changed checkout does not delete."""
    return Path(shutil.copy(release_archive(), tmp_path_factory.mktemp("package")))


@pytest.fixture
def shop(archive: Path) -> Iterator[Shop]:
    with Lab("two-servers", subnet="10.62.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        made = Shop(SshHosts(lab, with_engine=(1, 2)), 2)
        made.boot(archive)
        yield made


def test_the_second_server_takes_over_and_the_first_returns_without_a_database(shop: Shop) -> None:
    shop.open_on_first_host({"backups": 1})
    assert "1 manager" in shop.stack("node", "add", shop.package, "root@h2")
    shop.stack("backup", "run", "shop_data")
    assert "would outlive" in shop.stack("cluster", "doctor")
    assert "stack backup restore" not in shop.stack("cluster", "doctor", "--if-lost", "h1", code=1)

    lost = "h1"
    survivor = "h2"
    accept_second_manager(shop, survivor)
    assert "would outlive" not in shop.output("cluster", "doctor")
    shop.add_rows(lost)
    backed_up = shop.rows(lost)
    shop.stack("backup", "run", "shop_data")
    shop.add_rows(lost)

    lost_at_s = time.monotonic()
    shop.hosts.lab.poweroff(lost)
    steps = shop.printed_steps()
    report("the steps are printed", lost_at_s)
    assert len(steps) == 2
    assert not shop.databases(survivor), "nothing takes over by itself"
    began_at_s = time.monotonic()
    for step in steps:
        shop.stack(*step)
        report(f"{' '.join(step)} has ended", began_at_s)
    shop.wait_for_page(survivor)
    assert shop.rows(survivor) == backed_up
    report(f"{survivor} serves, counted from the first command,", began_at_s)

    written = shop.add_rows(survivor)
    let_return(shop, lost)
    assert shop.rows(survivor) == backed_up | written
    shop.wait_for_page(lost)


def accept_second_manager(shop: Shop, name: str) -> None:
    command = shop.hosts.argv_on_laptop(STACK, "node", "add", shop.package, f"root@{name}")
    with TerminalSession(command, env=environment()) as terminal:
        offer = terminal.wait_for(f"Promote {name}?", limit_s=LIMIT_S)
        assert "The price" in offer
        terminal.type("y\n")
        print(offer, terminal.wait_for("Next, for a new project", limit_s=LIMIT_S), flush=True)
        assert terminal.exit_code(limit_s=LIMIT_S) == 0
    wait_for("two proxies", lambda: "h1, h2" in shop.output("proxy").replace("h2, h1", "h1, h2"))


def let_return(shop: Shop, name: str) -> None:
    """Give a host its power back, and check that it becomes a worker and starts no database."""
    shop.hosts.boot(shop.hosts.lab.host(name))

    def is_set_aside() -> bool:
        return "shop_data-aside-" in shop.hosts.run(name, "docker volume ls -q", check=False)

    wait_for("the old data to be set aside", is_set_aside, limit_s=LIMIT_S, pause_s=2)
    since_boot = "docker events --since 1 --until $(date +%s) --filter event=start"
    assert "shop_db" not in shop.hosts.run(name, since_boot)
    assert not shop.databases(name)
    said = shop.output("cluster", "doctor")
    print(said, flush=True)
    assert "the cluster is split" not in said
    assert shop.output("node", "inspect", name, "--format", "{{.Spec.Role}}").strip() == "worker"
