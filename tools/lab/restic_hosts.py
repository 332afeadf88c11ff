"""Gives the hosts of a lab restic, which off-site backups need."""

import signal

from tools.lab.cluster import Cluster
from tools.lab.host import environment
from tools.lab.programs import tool


def restart_with_restic(cluster: Cluster, host: int) -> None:
    """Start a host's stackd again, with restic in its path."""
    path = f"{environment()['PATH']}:{tool('restic')}/usr/bin"
    cluster.lab.kill_stackd(host, signal.SIGTERM)
    cluster.lab.start_stackd(host, variables={"PATH": path})
    cluster.wait_for_node(host, "ready")
