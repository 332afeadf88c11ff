"""A webhook in the lab that receives a cluster's alerts."""

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.webhook_receiver import PORT, RECEIVER
from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, wait_for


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
