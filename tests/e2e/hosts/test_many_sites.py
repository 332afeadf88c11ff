"""Nine sites of three services run on three hosts, each of which loses power once."""

from collections import Counter
from collections.abc import Iterator

import pytest

from tests.e2e.hosts.rebooted_site import Site
from tools.lab.cluster import wait_for
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SshHosts
from tools.lab.systemd_host import SYSTEMD
from tools.support.packages import release_archive
from tools.workloads.proxy_lab import IMAGE, caddy_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(2700),  # hosts boot one after the other
]

PORTS = {f"site{number}": 8000 + number for number in range(9)}
ROUNDS_OF_VISITS = 10  # after a power cut; they outlast the replacement of the lost tasks


def project(name: str, release: int) -> dict:
    """A request passes through all three services."""

    def passing_to(service: str) -> dict:
        command = ["caddy", "reverse-proxy", "--from", ":8080", "--to", f"{service}:8080"]
        return {"image": IMAGE, "command": command}

    web = {**passing_to("cache"), "ports": [f"{PORTS[name]}:8080"]}
    db = {"image": IMAGE, "command": ["caddy", "respond", "--listen", ":8080", name]}
    services = {
        "web": {**web, "environment": {"RELEASE": str(release)}},
        "cache": passing_to("db"),
        "db": {**db, "volumes": ["data:/data"]},
    }
    return {"services": services, "volumes": {"data": {}}}


@pytest.fixture
def site() -> Iterator[Site]:
    with Lab("sites", subnet="10.111.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        made = Site(SshHosts(lab, with_engine=(1, 2, 3)), 3)
        made.hosts.up(3)
        for name in made.names:
            made.hosts.start_engine(name, "20.10")
            made.hosts.path_in(name, "/root/caddy.tar").write_bytes(caddy_archive())
            made.hosts.run(name, f"docker import /root/caddy.tar {IMAGE}")
        hosts = (f"root@{name}" for name in made.names)
        made.stack("node", "add", "--package", str(release_archive()), *hosts)
        yield made


def containers_on(site: Site, host: str) -> dict[str, str]:
    """Return the stack of each container that runs on a host."""
    listing = """docker ps --format '{{.ID}} {{.Label "com.docker.stack.namespace"}}'"""
    return dict(line.split() for line in site.hosts.run(host, listing).splitlines())


def answers(site: Site, stack: str, host: str) -> bool:
    return site.page_through(f"{site.hosts.lab.host(host).address}:{PORTS[stack]}") == stack


def cut_power(site: Site, lost: str) -> None:
    """Check that six sites do not notice the loss of a host; then bring it back and rebalance."""
    for stack in PORTS:
        wait_for(stack, lambda stack=stack: all(answers(site, stack, one) for one in site.names))
    before = {host: containers_on(site, host) for host in site.names}
    for containers in before.values():
        assert list(Counter(containers.values()).values()) == [3, 3, 3], before
    others = [host for host in site.names if host != lost]
    spared = {stack for host in others for stack in before[host].values()}
    site.hosts.lab.poweroff(lost)

    def visit() -> None:
        for host in others:
            assert [stack for stack in spared if not answers(site, stack, host)] == []

    def has_replaced_the_lost_tasks() -> bool:
        visit()
        return sum(len(containers_on(site, host)) for host in others) == 6 * 3 + 3 * 2

    wait_for("the replacements", has_replaced_the_lost_tasks, limit_s=300)
    for _ in range(ROUNDS_OF_VISITS):
        visit()
    for host in others:
        of_spared = {key: one for key, one in containers_on(site, host).items() if one in spared}
        assert of_spared == before[host]
    site.hosts.boot(site.hosts.lab.host(lost))
    for stack in PORTS:
        wait_for(stack, lambda stack=stack: answers(site, stack, lost), limit_s=300, pause_s=1)
    assert "6 tasks moved" in site.stack("node", "rebalance")


@pytest.mark.variant(of="test_the_parts_of_a_site_share_a_node_and_return_to_it")
def test_six_of_nine_sites_do_not_notice_the_loss_of_a_host(site: Site) -> None:
    for name in PORTS:
        site.deploy(name, project(name, release=1))
    cut_power(site, "h3")
    for name in PORTS:
        site.deploy(name, project(name, release=2))
    cut_power(site, "h2")
    site.stack("node", "reboot", "--all", "--timeout", "600")
    cut_power(site, "h1")
