"""`stack node reboot` on hosts with systemd, sshd and apt, which really shut down and start.

The clusters have autolock, and the laptop's commands go through h1. The tests of a class share a
site, and leave it working.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.e2e.hosts.rebooted_site import Site
from tools.lab.cluster import wait_for
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SshHosts
from tools.lab.systemd_host import SYSTEMD
from tools.workloads.proxy_lab import IMAGE

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # hosts boot one after the other
]
variant = pytest.mark.variant(of="test_a_round_patches_all_hosts_and_loses_no_request_and_no_row")

REBOOT = ("node", "reboot", "--balancer-wait", "8", "--timeout", "300")
ROUND = (*REBOOT, "--all", "--update")
IDLE = {"image": IMAGE, "init": True, "command": ["sleep", "100000"]}


@contextmanager
def site_with(count: int) -> Iterator[Site]:
    with Lab(f"reboot{count}", subnet="10.111.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        site = Site(SshHosts(lab, with_engine=range(1, count + 1)), count)
        site.set_up()
        yield site


@pytest.fixture(scope="class")
def site() -> Iterator[Site]:
    with site_with(3) as made:
        yield made


@pytest.fixture(scope="class")
def small_site() -> Iterator[Site]:
    with site_with(2) as made:
        yield made


def nodes_with(site: Site, volume: str) -> list[str]:
    found = site.on_each(f"docker volume ls -q --filter name={volume}")
    return [name for name in found if found[name]]


class TestThreeManagers:
    def test_a_round_patches_all_hosts_and_loses_no_request_and_no_row(self, site: Site) -> None:
        site.publish("patched", "2")
        site.publish("docker.io", "99.0")
        boot_ids = site.boot_ids()
        specs = site.node_specs()
        plan = site.stack(*ROUND, "--dry-run")
        assert "shop_db is down until h2 is back" in plan
        assert "shop_web" not in plan
        assert site.rebooted_since(boot_ids) == []
        with site.in_use():
            said = site.stack(*ROUND)
        assert site.rebooted_since(boot_ids) == site.names
        assert site.versions("patched") == {"2"}
        assert "99.0" not in site.versions("docker.io")
        assert "held back without --new-engine: docker.io 99.0" in said
        steps = ("installing", "draining", "refusing", "stopping", "backing up the last", "reboot")
        places = [said.index(f"h2  {step}") for step in steps]
        assert places == sorted(places)
        assert "lack the last writes" not in said
        assert site.node_specs() == specs
        assert nodes_with(site, "shop_data") == ["h2"]

    @variant
    def test_a_package_that_fails_stops_the_round_and_leaves_the_node_at_work(
        self, site: Site
    ) -> None:
        site.publish("patched", "3")
        boot_ids = site.boot_ids()
        specs = site.node_specs()
        site.on_each("touch /root/broken")
        said = site.stack(*ROUND, code=1)
        site.on_each("rm /root/broken")
        assert "patched package post-installation script" in said
        assert "apt: the disk has another ID" in said
        assert said.count("downloading") == 1
        assert "draining" not in said
        assert site.rebooted_since(boot_ids) == []
        assert site.node_specs() == specs
        for name in site.names:
            assert site.page_through(site.hosts.lab.host(name).address) == "hello"

    @variant
    def test_a_client_that_is_killed_at_each_step_reboots_each_host_once(self, site: Site) -> None:
        site.publish("patched", "4")
        site.set_availability("pause", "h2")
        specs = site.node_specs()
        boot_ids = site.boot_ids()
        said = ""
        with site.in_use():
            for step in ("downloading", "installing", "backing up", "draining", "refusing"):
                said += site.kill_at(f"h2  {step}", *ROUND)
            assert "Failed to connect" in site.page_through(site.hosts.lab.host(2).address)
            assert site.hosts.run(2, "docker ps -q --filter name=shop_db")
            for step in ("stopping", "backing up the last", "rebooting"):
                said += site.kill_at(f"h2  {step}", *ROUND)
            wait_for("h2 to boot", lambda: "h2" in site.rebooted_since(boot_ids), pause_s=1)
            for words in ("h2  waiting for the services", "h2 is done", "Rebalancing"):
                said += site.kill_at(words, *ROUND)
            said += site.stack(*ROUND)
        assert [said.count(f"rebooting {name}") for name in site.names] == [1, 1, 1]
        assert site.rebooted_since(boot_ids) == site.names
        assert site.versions("patched") == {"4"}
        assert site.node_specs() == specs
        site.set_availability("active", "h2")

    @variant
    def test_the_next_host_waits_until_a_replica_with_a_volume_is_healthy(self, site: Site) -> None:
        member = {
            **IDLE,
            "volumes": ["part:/data"],
            "healthcheck": {
                "test": "[ ! -e /data/behind ]",
                "interval": "5s",
                "retries": 1000,
            },
            "deploy": {"replicas": 3, "placement": {"max_replicas_per_node": 1}},
        }
        volumes = {"part": {"name": "part-{{.Task.Slot}}"}}
        site.deploy("quorum", {"services": {"member": member}, "volumes": volumes})
        site.on_each("cd /var/lib/docker/volumes/part-?/_data; touch behind")
        boot_ids = site.boot_ids()
        command = (*REBOOT, "--move-volumes", "h1", "h3")
        said = site.kill_at("waiting for the services", *command)
        assert "quorum_member lacks 1 of 3 replicas until h1 is back" in said
        assert "member has 2 of 3 replicas: see" in site.stack(*command, "--timeout", "30", code=1)
        assert len(site.rebooted_since(boot_ids)) == 1
        site.on_each("rm /var/lib/docker/volumes/part-?/_data/behind")
        site.stack(*command)
        assert site.rebooted_since(boot_ids) == ["h1", "h3"]
        site.stack("rm", "quorum")

    @variant
    def test_a_host_that_never_returns_stops_the_round_without_a_failover(self, site: Site) -> None:
        site.give_postgres("h1", "h3")
        while json.loads(site.stack("node", "inspect", "h2"))[0]["ManagerStatus"].get("Leader"):
            site.stack(*REBOOT, "h2")  # as the leader it would come last
        site.publish("patched", "5")
        state = "cat /proc/sys/kernel/random/boot_id; dpkg-query -W patched"
        of_h3 = site.hosts.run(3, state)
        specs = site.node_specs()
        site.hosts.fail_next_reboot(2)
        site.kill_at("h2  refusing", *REBOOT, "--update", "h2", "h3")
        row = site.sql("insert into items default values returning id")  # after the first backup
        for _ in range(2):
            said = site.stack(*REBOOT, "--update", "--timeout", "90", "h2", "h3", code=1)
            assert "stack backup restore shop_data\n" in said
        assert site.hosts.run(3, state) == of_h3
        assert site.node_specs()["h3"] == specs["h3"]
        assert "no automatic failover, as h2 is drained" in site.stack("ps", "--no-trunc", "shop")
        site.stack("backup", "restore", "--yes", "shop_data")
        assert row in site.sql("select id from items")
        site.hosts.boot(site.hosts.lab.host(2))
        assert "rebooting h2" not in site.stack(*REBOOT, "--update", "h2", "h3")
        assert site.node_specs() == specs


class TestOneManager:
    @variant
    def test_the_host_on_which_the_command_runs_is_refused(self, small_site: Site) -> None:
        said = small_site.hosts.run(1, "stack node reboot h1 2>&1", check=False)
        assert "run it on another machine" in said

    @variant
    def test_a_round_through_a_jump_host_takes_anonymous_volumes_along(
        self, small_site: Site
    ) -> None:
        site = small_site
        config = site.hosts.home / ".ssh/config"
        config.write_text(f"{config.read_text()}Host h2\n ProxyJump root@h1\n")
        services = {"pad": {**IDLE, "volumes": ["/data"]}, "once": {**IDLE, "restart": "no"}}
        save_at_stop = "trap 'echo saved >/data/dump; exit' TERM; sleep 9999 & wait"
        cache = {**IDLE, "volumes": ["/data"], "command": ["sh", "-c", save_at_stop]}
        site.deploy("notes", {"services": services})
        site.deploy("memo", {"services": {"cache": cache}})
        site.stack("exec", "notes_pad", "sh", "-c", "echo kept >/data/note")
        boot_ids = site.boot_ids()
        said = site.stack(*ROUND)
        assert "stackyard-entry_caddy is down until h1 is back" in said
        assert site.rebooted_since(boot_ids) == site.names
        assert "kept" in site.stack("exec", "notes_pad", "cat", "/data/note")
        assert "saved" in site.stack("exec", "memo_cache", "cat", "/data/dump")
        site.stack("rm", "memo")
        assert "run 'stack service update --force notes_once'" in said
        site.stack("service", "update", "--force", "notes_once")
        site.stack("exec", "notes_once", "sh", "-c", ":")

    @variant
    def test_a_moved_database_outlives_its_lease_with_all_rows(self, small_site: Site) -> None:
        site = small_site
        site.give_postgres("h2")
        slow_start = "[Service]\\nExecStartPre=/bin/sleep 30\\n"
        directory = "/etc/systemd/system/stackd.service.d"
        site.hosts.run(1, f"mkdir -p {directory}; printf '{slow_start}' >{directory}/slow.conf")
        command = (*REBOOT, "--move-volumes", "h1")
        said = site.kill_at("refusing", *command)
        assert "shop_db is killed on its own node if that lasts 20 s" in said
        row = site.sql("insert into items default values returning id")  # which no backup has
        site.stack(*command)
        assert row in site.sql("select id from items")
        assert site.hosts.run(2, "docker ps -q --filter name=shop_db")

    @variant
    def test_a_drained_node_stays_drained_and_gets_a_new_engine_on_request(
        self, small_site: Site
    ) -> None:
        site = small_site
        site.publish("moby-cli", "1.0")  # a package of the engine that these hosts do not need
        site.on_each("dpkg --install /root/updates/moby-cli_1.0.deb")
        site.publish("moby-cli", "1.1")
        site.publish("moby-cli", "2.0")
        site.stack("node", "drain", "--move-volumes", "--wait", "h2")
        specs = site.node_specs()
        assert "updating the Docker Engine" in site.stack(*REBOOT, "--update", "h2")
        assert site.versions("moby-cli") == {"1.0", "1.1"}
        assert "--no-backup" in site.stack(*REBOOT, "h1", code=1)  # no node can keep one
        site.stack(*REBOOT, "--update", "--new-engine", "--no-backup", "h1")
        assert site.versions("moby-cli") == {"2.0", "1.1"}
        assert "kept" in site.stack("exec", "notes_pad", "cat", "/data/note")
        assert site.node_specs() == specs
