"""Containers resolve names while `stackd install` restarts `stack-netd`, however long that takes."""

import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tools.lab.cluster import wait_for
from tools.lab.host import ROOT
from tools.lab.systemd_host import SYSTEMD, SystemdHost
from tools.support.packages import LAST_RELEASE, release_archive

pytestmark = pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed")

DEPLOY = """
mkdir /opt/stackyard
tar -xzf "$0" -C /opt/stackyard --strip-components=1
/opt/stackyard/bin/stackd install
stack cluster init
tar -cC "$(dirname "$(command -v busybox)")" busybox | docker import - small
echo 'services:
  back: {image: small, command: [/busybox, nc, -ll, -p, "8000", -e, /busybox, echo, hello]}
' >/root/shop.yml
stack deploy -c /root/shop.yml --stable 0 --resolve-image never shop
"""

# The old process has ended when the file exists, and the new one starts when it is removed.
HOLD_BACK = """
mkdir /etc/systemd/system/stack-netd.service.d
echo '[Service]
ExecStartPre=/bin/sh -c "touch /run/held; while test -e /run/held; do sleep 0.2; done"
' >/etc/systemd/system/stack-netd.service.d/held.conf
"""

ASK = "docker exec $(docker ps -q) /busybox nc back 8000 2>&1"


@pytest.fixture
def host() -> Iterator[SystemdHost]:
    with (
        tempfile.TemporaryDirectory(prefix="sy-sd-", dir="/var/tmp") as directory,
        SystemdHost(Path(directory)) as started,
    ):
        yield started


def test_names_are_answered_between_the_old_and_the_new_network_process(host: SystemdHost) -> None:
    def ask() -> str:
        return host.run("sh", "-c", ASK, check=False).stdout

    host.run("sh", "-ec", DEPLOY + HOLD_BACK, str(release_archive(LAST_RELEASE)))
    wait_for("the first answer", lambda: ask() == "hello\n")
    # First from the release, then from this checkout.
    for options in ((), ("--log-level", "debug")):
        with ThreadPoolExecutor(1) as thread:
            installed = thread.submit(host.run, str(ROOT / ".venv/bin/stackd"), "install", *options)
            try:
                wait_for("the old process to end", lambda: host.run("test", "-e", "/run/held"))
                wait_for("an answer without stack-netd", lambda: ask() == "hello\n", limit_s=45)
            finally:
                host.run("rm", "-f", "/run/held")
            installed.result()
        assert ask() == "hello\n"
