"""Counts the messages that a real ntfy server gets from three managers: ``scripts/soak alerts``.

Deployments, a drain and a change of leader may cause none, and the loss of a host one.
"""

import argparse
import json
import subprocess
import time

from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, lean, three_hosts, wait_for

QUIET_S = 90
"""Longer than a problem takes to be reported."""


def main() -> None:
    """Run the trial in a lab of its own; it takes about ten minutes."""
    parser = argparse.ArgumentParser(prog="scripts/soak alerts", description=__doc__)
    parser.add_argument("--ntfy", default="ntfy", help="the program; conda-forge has it")
    ntfy = parser.parse_args().ntfy
    with (
        three_hosts("alerts", "10.86.0.0/24") as cluster,
        ClientHost(cluster.lab).plugged_in() as client,
        subprocess.Popen(client.argv(ntfy, "serve", "--log-level", "warn")) as server,
    ):
        try:
            _trial(cluster, client, ntfy)
        finally:
            server.terminate()


def _trial(cluster: Cluster, client: ClientHost, ntfy: str) -> None:
    url = f"http://{client.address}"
    lab = cluster.lab

    def messages(topic: str = "ops") -> list[str]:
        lines = client.run(ntfy, "subscribe", "--poll", f"{url}/{topic}").stdout.splitlines()
        return [json.loads(line)["message"] for line in lines]

    def expect(count: int, what: str, text: str) -> None:
        began_s = time.monotonic()
        wait_for(what, lambda: len(messages()) >= count, limit_s=240, pause_s=5)
        print(f"{what}, after {time.monotonic() - began_s:.0f} s: {messages()}", flush=True)
        time.sleep(QUIET_S)
        found = messages()
        assert len(found) == count, found
        assert text in found[-1], found

    def leader() -> int:
        def find() -> list[int]:
            return [h for h in cluster.hosts if cluster.node(h)["ManagerStatus"].get("Leader")]

        return wait_for("a leader", find)[0]

    cluster.restore()
    cluster.stack("node", "promote", "h2", "h3")
    doctor = ("cluster", "doctor", "--strict")
    wait_for("a healthy cluster", lambda: cluster.stack(*doctor, code=None).returncode == 0)
    cluster.stack("alert", "add", f"{url}/ops")
    cluster.stack("alert", "add", "--heartbeat", f"{url}/beat/trigger")
    for number in range(20):
        web = {**lean(update_config={"monitor": "1ms"}), "environment": {"N": str(number)}}
        cluster.deploy("shop", {"web": web})
    drained = f"h{cluster.wait_running('shop_web', 1)[0].host}"
    cluster.stack("node", "drain", "--wait", drained)
    former = leader()
    cluster.asked = former % 3 + 1
    lab.kill_stackd(former)
    wait_for("another leader", lambda: leader() != former)
    lab.start_stackd(former)
    expect(1, "twenty deployments, a drain and a new leader", "This is a test")

    cluster.stack("node", "update", "--availability", "active", drained)
    lost = leader()
    cluster.deploy("data", {"db": lean(placement={"constraints": [f"node.hostname==h{lost}"]})})
    lab.poweroff(lost)
    expect(2, "the leader's host lost power", f"PROBLEM: [h{lost}] is down")
    lab.poweron(lost)
    expect(3, "the host is back", f"RESOLVED: [h{lost}] is down")

    alone = leader()
    for host in set(cluster.hosts) - {alone}:
        lab.poweroff(host)
    time.sleep(15)
    beats = len(messages("beat"))
    time.sleep(QUIET_S)
    assert len(messages("beat")) == beats > 3
    print(f"{beats} heartbeats, and none without a majority")


if __name__ == "__main__":
    main()
