"""`stack node reboot` on hosts with systemd, sshd and apt, which really shut down and start.

The cluster has autolock, and the laptop's commands go through h1.
"""

from collections.abc import Iterator

import pytest

from tests.e2e.hosts.rebooted_site import Site
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SshHosts
from tools.lab.systemd_host import SYSTEMD

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # hosts boot one after the other
    pytest.mark.variant(of="test_a_host_reboots_while_the_others_are_well"),
]

HOST_COUNT = 3
REBOOT = ("node", "reboot", "--balancer-wait", "8", "--timeout", "300")
ROUND = (*REBOOT, "--all", "--update")


@pytest.fixture
def site() -> Iterator[Site]:
    with Lab("reboot", subnet="10.111.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        made = Site(SshHosts(lab, with_engine=range(1, HOST_COUNT + 1)), HOST_COUNT)
        made.set_up()
        yield made


def nodes_with(site: Site, volume: str) -> list[str]:
    found = site.on_each(f"docker volume ls -q --filter name={volume}")
    return [name for name in found if found[name]]


def test_a_round_patches_all_hosts_and_loses_no_request_and_no_row(site: Site) -> None:
    site.publish("patched", "2")
    site.publish("docker.io", "99.0")
    boot_ids = site.boot_ids()
    specs = site.node_specs()
    plan = site.stack(*ROUND, "--dry-run")
    assert "shop_db" in plan
    assert "shop_web" not in plan
    assert site.rebooted_since(boot_ids) == []
    with site.in_use():
        said = site.stack(*ROUND)
    assert site.rebooted_since(boot_ids) == site.names
    assert site.versions("patched") == {"2"}
    assert "99.0" not in site.versions("docker.io")
    assert "docker.io 99.0" in said
    steps = ("installing", "draining", "refusing", "stopping", "backing up the last", "reboot")
    places = [said.index(f"h2  {step}") for step in steps]
    assert places == sorted(places)
    assert "lack the last writes" not in said
    assert site.node_specs() == specs
    assert nodes_with(site, "shop_data") == ["h2"]
