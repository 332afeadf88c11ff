"""A file without a word on backups survives a power cut, with one printed command."""

import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from cluster.runtime.clock import SystemClock
from tests.e2e.monitoring.webhooks import webhook_of
from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.host import ROOT
from tools.workloads.checkouts import Checkout, printed_commands
from tools.workloads.deploying_machines import manager
from tools.workloads.real_databases import ACCOUNT, PASSWORD, PGDATA, POSTGRES_IMAGE

LOST, SPARE = WORKERS
PORT = 8090
VOLUMES = ("shop_data", "shop_uploads")
COMMAND = f"stack backup restore {' '.join(VOLUMES)}"
SERVICES = {
    "web": {
        "image": "stackyard/python:1",
        "command": "python3 /app/web.py",
        "volumes": ["./app:/app:ro"],
        "environment": {"RELEASE": "1", "DATABASE_URL": f"postgresql://app:{PASSWORD}@db/app"},
        "ports": [f"{PORT}:8000"],
        "depends_on": ["db"],
        "deploy": {"replicas": 3},
    },
    "db": {"image": POSTGRES_IMAGE, "environment": ACCOUNT, "volumes": [f"data:{PGDATA}"]},
    "media": {**lean(), "volumes": ["uploads:/uploads"]},
}
FIRST_BACKUP_S = 60


def now_s() -> float:
    return SystemClock().now() / 1e9


class Site:
    """The deployed stack, with the time at which each of its rows was confirmed."""

    def __init__(self, checkout: Checkout) -> None:
        self.checkout = checkout
        self.cluster = checkout.cluster
        self.written_s: list[float] = []

    def activate(self, *hosts: int) -> None:
        for host in hosts:
            self.cluster.stack("node", "update", "--availability", "active", f"h{host}")

    def rows(self) -> int:
        answer = wait_for("the site", self._ask, limit_s=180)
        [count] = re.findall(r"(\d+) orders", answer)
        return int(count)

    def add_row(self) -> None:
        self._ask("--data", "")
        self.written_s.append(now_s())

    def backed_up_s(self) -> float:
        """Return the time up to which all volumes have a backup on another node; else 0."""
        listed = self.cluster.api("GET", "/stackyard/volumes").get("Copies", ())
        newest = {one["Name"]: one["Kept"][0]["TakenAt"] for one in listed if one["Kept"]}
        if not newest.keys() >= set(VOLUMES):
            return 0
        return min(datetime.fromisoformat(newest[name]).timestamp() for name in VOLUMES)

    def write_until_backup(self, *, after_s: float, limit_s: float) -> float:
        def look() -> bool:
            self.add_row()
            return self.backed_up_s() > after_s

        wait_for("a backup", look, limit_s=limit_s, pause_s=2)
        return self.backed_up_s()

    def printed_command(self) -> str:
        """Wait until status explains the loss, and return the only command that it prints."""
        wait_for("the offer", lambda: COMMAND in self.cluster.stack("status", "shop").stdout)
        status = self.checkout.type("stack status shop")
        [command] = re.findall("`(stack [^`]*)`", status)
        return str(command)

    def check(self, *, up_to_s: float) -> None:
        """Check that the site is back, with the upload and all rows from before a time."""
        kept = sum(at_s < up_to_s for at_s in self.written_s)
        assert 0 < kept <= self.rows() <= len(self.written_s)
        assert self.checkout.inside("media", "cat /uploads/photo") == "cat"

    def _ask(self, *options: str) -> str:
        """Send a request from the manager's host, which is the only one that never dies."""
        url = f"http://{self.cluster.address(MANAGER)}:{PORT}/"
        return self.cluster.lab.enter(MANAGER, "curl", "-sSfm", "10", *options, url).stdout


@pytest.fixture
def site(cluster: Cluster) -> Iterator[Site]:
    """The stack, with both volumes on the host `LOST`, a first row and an upload.

    The other hosts are paused.
    """
    cluster.load_images("guestbook")
    with manager(cluster) as machine:
        checkout = Checkout(machine, "shop")
        checkout.write({"app/web.py": (ROOT / "compose_examples/shop/app/web.py").read_text()})
        checkout.describe(SERVICES, volumes={"data": {}, "uploads": {}})
        for host in (MANAGER, SPARE):
            cluster.stack("node", "update", "--availability", "pause", f"h{host}")
        checkout.deploy()
        checkout.inside("media", "echo cat > /uploads/photo")
        made = Site(checkout)
        assert made.rows() == 0
        made.add_row()
        yield made


def test_one_printed_command_brings_a_plain_site_back(site: Site, tmp_path: Path) -> None:
    cluster = site.cluster
    site.activate(MANAGER, SPARE)
    first_s = site.written_s[0]
    backup_s = site.write_until_backup(after_s=0, limit_s=3 * FIRST_BACKUP_S)
    assert first_s < backup_s < first_s + FIRST_BACKUP_S
    log = tmp_path / "messages"
    with webhook_of(cluster, log) as problems:
        assert "This is a test" in log.read_text()
        cluster.lab.poweroff(LOST)
        command = site.printed_command()
        for asked in ("stack ps shop", "stack cluster doctor"):
            said = site.checkout.type(asked, code=None)
            assert printed_commands(said, "restore") == [command]
            assert said.count(command) == 1
        shown = cluster.api("GET", "/stackyard/changes")["Tasks"]
        steps = " ".join(task["Status"].get("NextStep", "") for task in shown)
        assert printed_commands(steps, "restore") == [command]
        wait_for("the alert", lambda: command in problems(), limit_s=300, pause_s=1)
        assert problems().count(command) == 1

    site.checkout.type(command)
    site.check(up_to_s=backup_s)
    rows = site.rows()
    site.add_row()
    assert "is not lost" in site.checkout.type(command, code=1)
    assert site.rows() == rows + 1
