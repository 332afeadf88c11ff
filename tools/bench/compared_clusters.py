"""Forms a cluster of Stackyard or a Docker Swarm on the hosts of a lab, for benchmarks of both."""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from tools.lab.engine import call
from tools.lab.host import LabError
from tools.lab.lab import Lab

LIMIT_S = 240.0
LOOK_S = 0.03


@contextlib.contextmanager
def formed(lab: Lab, name: str) -> Iterator[Path]:
    """Have a new cluster of h1 as manager and the others as workers; give the manager's socket.

    `name` is "swarm", or anything else for Stackyard.
    """
    first, *others = hosts = lab.hosts()
    if name == "swarm":
        lab.swarm(1)
        socket = first.engine_socket
    else:
        socket = first.stackd_socket
        for host in hosts:
            lab.start_stackd(host.index)
        lab.init_cluster(first.index)
        token = call(socket, "GET", "/swarm")["JoinTokens"]["Worker"]
        for host in others:
            join = {"RemoteAddrs": [f"{first.address}:2377"], "JoinToken": token}
            call(host.stackd_socket, "POST", "/swarm/join", join)
    until(lambda: ready_nodes(socket) == len(hosts), "every node is ready")
    yield socket
    if name == "swarm":
        lab.unswarm()
        return
    for host in reversed(hosts):
        call(host.stackd_socket, "POST", "/swarm/leave?force=1")
        lab.kill_stackd(host.index)


def ready_nodes(socket: Path) -> int:
    """Count the nodes that take tasks."""
    return sum(node["Status"]["State"] == "ready" for node in call(socket, "GET", "/nodes"))


def until(condition: Callable[[], bool], what: str, *, look_s: float = LOOK_S) -> None:
    """Look until a condition holds, as often for every subject."""
    end = time.monotonic() + LIMIT_S
    while True:
        with contextlib.suppress(LabError, OSError):
            if condition():
                return
        if time.monotonic() > end:
            raise SystemExit(f"not within {LIMIT_S:.0f} s: {what}")
        time.sleep(look_s)
