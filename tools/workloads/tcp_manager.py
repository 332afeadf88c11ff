"""Serves the API of a lab's manager on TCP, for clients with a token or a certificate."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.support.certificates import TestAuthority

PORT = 2376
METRICS_PORT = 9324


@contextmanager
def accepting_tokens(cluster: Cluster, *options: str) -> Iterator[Path]:
    """Serve on TCP, with more options of stackd, as long as the context is open.

    Yields a directory with the authority's `ca.pem`, and a client's certificate in `client`.
    """
    made = Path(cluster.docker_config) / "pipeline"
    address = cluster.address(MANAGER)
    authority = TestAuthority()
    server = authority.fill(Path(cluster.docker_config) / "server", address=address)
    authority.fill(made / "client")
    (made / "ca.pem").write_bytes((server / "ca.pem").read_bytes())
    cluster.lab.kill_stackd(MANAGER)
    cluster.lab.start_stackd(
        MANAGER,
        *("--host", f"tcp://{address}:{PORT}", "--accept-tokens"),
        *("--metrics", f"http://{address}:{METRICS_PORT}"),
        *("--tlscacert", str(server / "ca.pem"), "--tlscert", str(server / "cert.pem")),
        *("--tlskey", str(server / "key.pem")),
        *options,
    )
    wait_for("the nodes to be ready", lambda: all(
        one["Status"]["State"] == "ready" for one in cluster.api("GET", "/nodes")
    ))  # fmt: skip
    try:
        yield made
    finally:
        cluster.lab.kill_stackd(MANAGER)
        cluster.lab.start_stackd(MANAGER)
        for one in cluster.rows("token", "ls"):
            cluster.stack("token", "rm", one["Name"])
        for directory in (made, server):
            shutil.rmtree(directory)
