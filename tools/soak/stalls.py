"""The command `scripts/soak stalls`: no deploy token and no other client makes the leader change.

Three managers with little memory get the requests of `costly_requests`, while
`unauthenticated_clients` fill the leader's token port and an administrator writes. It fails if an
election takes place, a manager ends or a write of the administrator fails. It also prints the
managers' longest stalls.
"""

import argparse
import contextlib
import http.client
import itertools
import re
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Sequence

from tools.lab.ending import until_signal
from tools.lab.engine import call
from tools.lab.host import ROOT, Host, LabError, environment, running
from tools.lab.lab import Lab
from tools.soak.costly_requests import DOMAIN
from tools.soak.memory import Memory
from tools.workloads.token_flood import STACK

MANAGERS = 3
WRITE_EVERY_S = 1.0
WRITE_TIMEOUT_S = 60.0  # what `stack` waits for a response
FORMING_S = 60.0

_BUCKET = re.compile(
    r'stackyard_event_loop_(delay|busy)_seconds_bucket\{le="(.+)",process="stackd"\} (\S+)'
)
_FAILURES = (OSError, LabError, http.client.HTTPException)


class Administrator:
    """Creates and removes a config all the time, through each manager in turn."""

    def __init__(self, hosts: Sequence[Host]) -> None:
        self._hosts = hosts
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="administrator")
        self.failures: list[str] = []
        self.waits_s: list[float] = []

    def __enter__(self) -> Administrator:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        for number, host in enumerate(itertools.cycle(self._hosts)):
            if self._stop.wait(WRITE_EVERY_S):
                return
            self._write(host, "POST", "/configs/create", {"Name": f"a{number}", "Data": "eA=="})
            self._write(host, "DELETE", f"/configs/a{number}")

    def _write(self, host: Host, method: str, path: str, body: object = None) -> None:
        began_s = time.monotonic()
        try:
            call(host.stackd_socket, method, path, body, timeout_s=WRITE_TIMEOUT_S)
        except _FAILURES as error:
            self.failures.append(f"an administrator's write failed: {error!r}")
        self.waits_s.append(time.monotonic() - began_s)


class Manager:
    """Reads the metrics of one manager."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.pid = running(host, "stackd") or 0
        self._buckets: Counter[tuple[str, float]] = Counter()

    def value(self, name: str) -> float:
        """Return a metric without labels, 0 if the manager does not have it."""
        found = re.search(rf"^{name} (.+)$", self._metrics(), re.MULTILINE)
        return float(found[1]) if found else 0

    def longest_stall(self) -> str:
        """Return bounds of the loop's longest CPU time and delay since the last call."""
        found = _BUCKET.findall(self._metrics())
        buckets = Counter({(kind, float(bound)): float(count) for kind, bound, count in found})
        new = buckets - self._buckets
        self._buckets = buckets
        bounds = []
        for wanted in ("busy", "delay"):
            counts = {bound: count for (kind, bound), count in new.items() if kind == wanted}
            most = max(counts.values(), default=0)
            bounds.append(min((one for one in counts if counts[one] == most), default=0))
        return "{:g}/{:g}".format(*bounds)

    def _metrics(self) -> str:
        try:
            return str(call(self.host.stackd_socket, "GET", "/metrics").decode())
        except _FAILURES:
            return ""


def main() -> int:
    """Run the soak test; one line for each kind of request."""
    parser = argparse.ArgumentParser(
        prog="scripts/soak stalls",
        description="Let the holder of a deploy token send its most expensive requests to three"
        " managers, while unauthenticated clients fill the token port and an administrator"
        " writes. Needs root.",
    )
    parser.add_argument("--minutes", type=float, default=5, help="each kind is sent at least once")
    parser.add_argument("--memory", type=int, default=256, help="of each manager, in MiB")
    parser.add_argument("--kinds", default="", help="only those whose name contains this text")
    parser.add_argument("--empty-port", action="store_true", help="no unauthenticated clients")
    parser.add_argument("--name", default="stalls", help="of the lab")
    parser.add_argument("--subnet", default="10.87.0.0/24", help="of the lab")
    options = parser.parse_args()
    with Lab(options.name, subnet=options.subnet) as lab:
        lab.down()  # what a run that was killed has left
        lab.up(MANAGERS)
        problems = _soak(lab, _form_cluster(lab, options.memory << 20), options)
    for problem in problems:
        print(f"soak stalls: {problem}", file=sys.stderr)
    return 1 if problems else 0


def _form_cluster(lab: Lab, memory_bytes: int) -> list[Manager]:
    """Make all hosts managers; the first one leads."""
    first, *others = lab.hosts()
    for host in lab.hosts():
        lab.start_stackd(host.index, memory_bytes=memory_bytes)
    lab.init_cluster(first.index)
    token = lab.stackd(first.index, "GET", "/swarm")["JoinTokens"]["Manager"]
    for host in others:
        joining = {"RemoteAddrs": [f"{first.address}:2377"], "JoinToken": token}
        lab.stackd(host.index, "POST", "/swarm/join", {**_addresses(host), **joining})
    managers = [Manager(host) for host in lab.hosts()]
    end_s = time.monotonic() + FORMING_S
    while any(one.value("stackyard_raft_voters") < MANAGERS for one in managers):
        if time.monotonic() > end_s:
            raise LabError("the managers have not formed a cluster")
        time.sleep(WRITE_EVERY_S)
    return managers


def _addresses(host: Host) -> dict[str, str]:
    return {"ListenAddr": f"{host.address}:2377", "AdvertiseAddr": host.address}


def _soak(lab: Lab, managers: Sequence[Manager], options: argparse.Namespace) -> list[str]:
    """Run the load, and return what has gone wrong."""
    hosts = [manager.host for manager in managers]
    leader, *followers = hosts
    allowed = [f"http=*.{DOMAIN}", "volumes"]
    wanted = {"Name": "ci", "Stacks": [STACK], "Allow": allowed, "Remote": True}
    token = lab.stackd(leader.index, "POST", "/stackyard/tokens/create", wanted)["Token"]
    term = managers[0].value("stackyard_raft_term")
    for manager in managers:
        manager.longest_stall()  # those of the start do not count
    print("kind: time, statuses; for each manager its longest stall in s (CPU/all) and peak MiB")
    with contextlib.ExitStack() as stack:
        memories = [stack.enter_context(Memory(manager.pid)) for manager in managers]
        administrator = stack.enter_context(Administrator(hosts))
        clients = [
            stack.enter_context(_program(lab, host, "unauthenticated_clients", leader.address))
            for host in ([] if options.empty_port else followers)
        ]
        words = (token, str(options.minutes * 60), options.kinds, *(one.address for one in hosts))
        # The leader's own address is the only one whose connections are not used up.
        holder = stack.enter_context(_program(lab, leader, "costly_requests", *words))
        assert holder.stdout is not None
        for line in holder.stdout:
            stalls = " ".join(manager.longest_stall() for manager in managers)
            peaks = " ".join(str(memory.peak_mib) for memory in memories)
            slowest_s = max(administrator.waits_s, default=0)
            writes = f"slowest write {slowest_s:.1f} s, {len(administrator.failures)} failed"
            terms = f"term {managers[0].value('stackyard_raft_term'):g}"
            print(f"{line.strip()}; {stalls}; {peaks}; {writes}; {terms}", flush=True)
        connections = sum(int(one.communicate()[0] or 0) for one in clients)
    waits_s = administrator.waits_s
    print(f"{connections} unauthenticated connections were open on average")
    print(f"the slowest of an administrator's {len(waits_s)} writes took {max(waits_s):.1f} s")
    problems = administrator.failures
    if holder.returncode:
        problems.append("a kind of request has not got the expected response")
    if any(one.returncode for one in clients):
        problems.append("the program of the unauthenticated clients has failed")
    for manager in managers:
        if running(manager.host, "stackd") != manager.pid:
            problems.append(f"the manager on {manager.host.name} has ended")
        elif (last_term := manager.value("stackyard_raft_term")) != term:
            problems.append(f"{manager.host.name} has gone from term {term:g} to {last_term:g}")
    return problems


def _program(lab: Lab, host: Host, module: str, *words: str) -> subprocess.Popen[str]:
    """Start a module of this package in a host."""
    command = (str(ROOT / ".venv/bin/python"), "-m", f"tools.soak.{module}", *words)
    return subprocess.Popen(
        lab.argv_in(host.index, *command),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=ROOT,
        env={**environment(), "PYTHONPATH": str(ROOT)},
    )


if __name__ == "__main__":
    sys.exit(until_signal(main))
