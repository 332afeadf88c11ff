"""etcd, which benchmarks measure beside Stackyard: the program, and a group on a lab's hosts."""

import contextlib
import json
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tools.lab.cluster import wait_for
from tools.lab.host import NETNS, ROOT
from tools.lab.lab import Lab

CLIENT_PORT = 2379
PEER_PORT = 2380


def etcd_program() -> Path:
    """Return etcd, of the system or unpacked from Debian's package."""
    if found := shutil.which("etcd"):
        return Path(found)
    directory = ROOT / ".lab/etcd"
    program = directory / "usr/bin/etcd"
    if not program.exists():
        directory.mkdir(parents=True, exist_ok=True)
        subprocess.run(["apt-get", "download", "-q", "etcd-server"], cwd=directory, check=True)
        [package] = directory.glob("etcd-server_*.deb")
        subprocess.run(["dpkg", "-x", package, directory], check=True)
    return program


class EtcdGroup:
    """A member with default settings on each of some hosts; they end with the lab."""

    def __init__(self, lab: Lab, hosts: Sequence[int]) -> None:
        """Start the members."""
        self._lab = lab
        self._urls = {host: lab.open_port(host, CLIENT_PORT) for host in hosts}
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        for host in hosts:
            self.start(host)

    def start(self, host: int) -> None:
        """Start a member in its host's network and control group."""
        place = self._lab.host(host)
        everybody = ",".join(f"e{one}={self._url(one, PEER_PORT)}" for one in self._urls)
        command = [
            *(
                str(etcd_program()),
                "--name",
                f"e{host}",
                "--data-dir",
                str(place.directory / "etcd"),
            ),
            *("--listen-client-urls", f"http://0.0.0.0:{CLIENT_PORT}"),
            *("--advertise-client-urls", self._url(host, CLIENT_PORT)),
            *("--listen-peer-urls", self._url(host, PEER_PORT)),
            *("--initial-advertise-peer-urls", self._url(host, PEER_PORT)),
            *("--initial-cluster", everybody),
        ]
        # Not in the host's processes: there nsenter would fork, and its ID not be etcd's.
        joined = self._lab.argv_in(host)[:5]
        with place.log("etcd").open("a") as log:
            self._running[host] = subprocess.Popen(
                [*joined, "nsenter", f"--net={NETNS / place.label}", *command],
                stdout=log,
                stderr=log,
            )

    def kill(self, host: int) -> None:
        """Kill a member."""
        process = self._running.pop(host)
        process.kill()
        process.wait()

    def freeze(self, host: int) -> None:
        """Stop a member, whose connections stay open."""
        self._running[host].send_signal(signal.SIGSTOP)

    def close(self) -> None:
        """Kill all members."""
        for host in list(self._running):
            self.kill(host)

    def leader(self) -> int:
        """Wait for a leader and return its host."""

        def find() -> int:
            for host in self._running:
                with contextlib.suppress(OSError):
                    status = self._call(host, "maintenance/status", {}, 2)
                    if status.get("leader") == status["header"]["member_id"]:
                        return host
            return 0

        return wait_for("a leader of etcd", find)

    def term(self) -> int:
        """Return the leader's term."""
        return int(self._call(self.leader(), "maintenance/status", {}, 10)["raftTerm"])

    def write(self, host: int, data: str, timeout_s: float) -> None:
        """Write `data`, which is in base64, through a member.

        Raises:
            OSError: it failed.
        """
        self._call(host, "kv/put", {"key": "aw==", "value": data}, timeout_s)

    def _url(self, host: int, port: int) -> str:
        return f"http://{self._lab.host(host).address}:{port}"

    def _call(self, host: int, path: str, body: object, timeout_s: float) -> Any:
        url = f"{self._urls[host]}v3/{path}"
        with urllib.request.urlopen(url, json.dumps(body).encode(), timeout_s) as response:
            return json.load(response)
