"""Starts hosts with the daemons of an earlier release, and upgrades them."""

from __future__ import annotations

import signal
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.daemon.install.legacy_leader import time_to_restart
from tools.lab.cluster import Cluster
from tools.lab.host import ROOT
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.warm_start import WarmStarts

NAME, SUBNET = "upgrade", "10.79.0.0/24"


@contextmanager
def hosts_with(release: str) -> Iterator[Cluster]:
    """Three hosts with stackd and stack-netd of a release, in no cluster."""
    checkout = tool(f"stackyard-{release}")
    with (
        WarmStarts() as starts,
        Lab(NAME, subnet=SUBNET) as lab,
        tempfile.TemporaryDirectory(prefix="sy-e2e-") as directory,
    ):
        lab.down()  # what a run that was killed has left
        lab.checkout = checkout
        lab.up(3, stackd=True)
        lab.checkout, lab.warm_starts = ROOT, starts
        yield Cluster(lab, Path(directory))


def upgrade(cluster: Cluster, host: int, away_s: float = 0.0) -> None:
    """Restart the daemons as `stackd install` does, but without systemd."""
    with time_to_restart(cluster.lab.host(host).stackd_socket):
        for kill in (cluster.lab.kill_stackd, cluster.lab.kill_netd):
            kill(host, signal.SIGTERM)
        time.sleep(away_s)
        cluster.lab.start_netd(host)
        cluster.lab.start_stackd(host)
    cluster.wait_for_node(host, "ready")
