"""The command `scripts/soak memory`: sends all that a deploy token may to a small manager."""

import argparse
import http.client
import re
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from tools.lab.ending import until_signal
from tools.lab.engine import call
from tools.lab.host import ROOT, Host, LabError, environment, running
from tools.lab.lab import Lab
from tools.support.certificates import TestAuthority
from tools.workloads.token_flood import service

PORT = 2376
PROBE = "probe"
PAUSE_S = 4.0


class Administrator:
    """Asks the manager and deploys all the time, and measures how long it waits."""

    def __init__(self, host: Host, limit_s: float) -> None:
        """Ask over the host's own socket; each answer has to come in time."""
        self._socket = host.stackd_socket
        self._limit_s = limit_s
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="administrator")
        self.slowest = (0.0, "")
        self.failures: list[str] = []
        self.answers = 0

    def __enter__(self) -> Administrator:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stop.wait(PAUSE_S):
            self._ask("GET", "/services")
            self._ask("GET", "/nodes")
            spec = service(PROBE, replicas=1)
            del spec["TaskTemplate"]["Placement"]
            self._ask("POST", "/services/create", {**spec, "Labels": {}})
            self._ask("DELETE", f"/services/{PROBE}")

    def _ask(self, method: str, path: str, body: object = None) -> None:
        began_s = time.monotonic()
        try:
            call(self._socket, method, path, body, timeout_s=self._limit_s)
        except (OSError, LabError, http.client.HTTPException) as error:
            self.failures.append(f"{method} {path}: {error or type(error).__name__}")
        self.slowest = max(self.slowest, (time.monotonic() - began_s, f"{method} {path}"))
        self.answers += 1


class Memory:
    """The most memory that a process has had, without what it shares with files."""

    def __init__(self, pid: int) -> None:
        """Begin to look at a process."""
        self._status = Path(f"/proc/{pid}/status")
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="memory")
        self.peak_mib = 0

    def __enter__(self) -> Memory:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def now_mib(self) -> int:
        """The memory at the moment, 0 if the process has ended."""
        try:
            found = re.search(r"RssAnon:\s+(\d+)", self._status.read_text())
        except OSError:
            return 0
        return int(found[1]) >> 10 if found else 0

    def _run(self) -> None:
        while not self._stop.wait(0.05):
            self.peak_mib = max(self.peak_mib, self.now_mib())


def main() -> int:
    """Run the soak test; one line for each step."""
    parser = argparse.ArgumentParser(
        prog="scripts/soak memory",
        description="Let the holder of a deploy token send all it may to a manager with little"
        " memory, while an administrator asks and deploys. Needs root.",
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--memory", type=int, default=256, help="of the manager, in MiB")
    parser.add_argument("--answer", type=float, default=10, help="slowest for administrators, in s")
    parser.add_argument("--name", default="memory", help="of the lab")
    parser.add_argument("--subnet", default="10.85.0.0/24", help="of the lab")
    options = parser.parse_args()
    with (
        Lab(options.name, subnet=options.subnet) as lab,
        tempfile.TemporaryDirectory(prefix="sy-memory-") as directory,
    ):
        lab.down()  # what a run that was killed has left
        lab.up(1)
        return _try(lab, Path(directory), options)


def _try(lab: Lab, directory: Path, options: argparse.Namespace) -> int:
    host = lab.host(1)
    server = TestAuthority().fill(directory / "server", address=host.address)
    lab.start_stackd(
        1,
        *("--host", f"tcp://{host.address}:{PORT}", "--accept-tokens"),
        *("--tlscacert", str(server / "ca.pem"), "--tlscert", str(server / "cert.pem")),
        *("--tlskey", str(server / "key.pem")),
        memory_bytes=options.memory << 20,
    )
    lab.init_cluster(1)
    wanted = {"Name": "ci", "Stacks": ["shop"], "Allow": ["host-namespaces"]}
    token = lab.stackd(1, "POST", "/stackyard/tokens/create", wanted)["Token"]
    pid = running(host, "stackd")
    assert pid is not None
    seconds = options.minutes * 60
    words = (host.address, PORT, server / "ca.pem", token, options.seed, seconds)
    python = (str(ROOT / ".venv/bin/python"), "-m", "tools.workloads.token_flood")
    with (
        Memory(pid) as memory,
        Administrator(host, options.answer) as administrator,
        subprocess.Popen(
            lab.argv_in(1, *python, *map(str, words)),
            stdout=subprocess.PIPE,
            text=True,
            cwd=ROOT,
            env={**environment(), "PYTHONPATH": str(ROOT)},
        ) as flood,
    ):
        assert flood.stdout is not None
        print(f"idle: {memory.now_mib()} MiB", flush=True)
        for line in flood.stdout:
            print(f"{line.strip()}; {memory.now_mib()} MiB, peak {memory.peak_mib}", flush=True)
            if running(host, "stackd") != pid:
                lab.poweroff(1)  # the flood runs there, too
    slowest_s, what = administrator.slowest
    print(
        f"peak {memory.peak_mib} MiB; slowest of {administrator.answers}: {slowest_s:.1f} s, {what}"
    )
    if running(host, "stackd") != pid:
        print("soak memory: the manager has ended", file=sys.stderr)
        return 1
    for failure in administrator.failures:
        print(f"soak memory: {failure}", file=sys.stderr)
    return 1 if administrator.failures or flood.returncode else 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
