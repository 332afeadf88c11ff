"""A webhook outside the cluster gets the test message, and then the alert about a real problem."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.webhook_receiver import PORT, RECEIVER
from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, lean, wait_for


@contextmanager
def webhook_of(cluster: Cluster, log: Path) -> Iterator[Callable[[], str]]:
    """Add a webhook that writes to `log`; the function returns the problems that have arrived."""

    def problems() -> str:
        messages = map(json.loads, log.read_text().split("\n")[:-1])
        return "\n".join(line for message in messages for line in message["firing"])

    with (
        ClientHost(cluster.lab).plugged_in() as client,
        log.open("w") as output,
        subprocess.Popen(client.argv(sys.executable, "-c", RECEIVER), stdout=output) as receiver,
    ):
        try:
            wait_for("the receiver", lambda: f":{PORT}" in client.run("ss", "-ltn").stdout)
            cluster.stack("alert", "add", f"http://{client.address}:{PORT}/hook")
            try:
                yield problems
            finally:
                [added] = cluster.rows("alert", "ls")
                cluster.stack("alert", "rm", added["Name"])
        finally:
            receiver.kill()


def test_a_webhook_hears_of_a_service_that_cannot_run(cluster: Cluster, tmp_path: Path) -> None:
    log = tmp_path / "messages"
    nowhere = lean(placement={"constraints": ["node.hostname == absent"]})
    cluster.deploy("shop", {"web": nowhere}, "--detach")
    with webhook_of(cluster, log) as problems:
        assert "This is a test" in log.read_text()
        wait_for("the alert", lambda: "shop_web" in problems(), limit_s=300, pause_s=1)
