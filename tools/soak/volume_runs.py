"""Records when and where the containers of the soak test of volumes ran, as their engines tell it."""

import contextlib
import http.client
import itertools
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from time import time_ns

from tools.lab.engine import call
from tools.lab.host import LabError
from tools.lab.lab import Lab

_SERVICE = "com.docker.swarm.service.name"
PAUSE_S = 1.0


@dataclass
class Run:
    """A container from one start to its end; times are those of the machine's wall clock."""

    service: str
    host: int
    container: str
    began: datetime
    seen: datetime  # the last moment at which it is known to have run
    has_ended: bool = False
    exit_code: int | None = None

    def __str__(self) -> str:
        return f"{self.service} {self.container[:12]} on h{self.host}"


def second_writers(
    runs: Iterable[Run], volumes: Mapping[str, Collection[str]]
) -> Iterator[tuple[Run, Run]]:
    """Runs at the same time of one service, or on two hosts of services that share a volume."""
    for one, other in itertools.combinations(runs, 2):
        if max(one.began, other.began) >= min(one.seen, other.seen):
            continue
        do_share = set(volumes[one.service]) & set(volumes[other.service])
        if one.service == other.service or (do_share and one.host != other.host):
            yield one, other


class Runs:
    """Asks the engines, not stackd; it also finds containers that ended between two looks."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._runs: dict[tuple[str, datetime], Run] = {}
        self._states: dict[str, str] = {}
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """Look once a second as long as the context lasts."""
        stop = threading.Event()

        def watch() -> None:
            while not stop.wait(PAUSE_S):
                self.look()

        thread = threading.Thread(target=watch)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def look(self) -> list[Run]:
        """Ask the engines that respond, and return all runs so far, the oldest first."""
        with self._lock:
            for host in self._lab.hosts():
                with contextlib.suppress(OSError, LabError, http.client.HTTPException):
                    self._look_at(host.index)
            return sorted(self._runs.values(), key=lambda run: run.began)

    def _look_at(self, host: int) -> None:
        socket = self._lab.host(host).engine_socket
        now = datetime.fromtimestamp(time_ns() / 1e9, UTC)
        listed = call(socket, "GET", "/containers/json?all=1", timeout_s=5)
        alive = set()
        for found in listed:
            container = found["Id"]
            service = found["Labels"].get(_SERVICE)
            is_alive = found["State"] in {"running", "paused"}
            if not service or (not is_alive and self._states.get(container) == found["State"]):
                continue
            state = call(socket, "GET", f"/containers/{container}/json", timeout_s=5)["State"]
            self._states[container] = state["Status"]
            began = datetime.fromisoformat(state["StartedAt"])
            if began.year == 1:  # never
                continue
            key = container, began
            run = self._runs.setdefault(key, Run(service, host, container, began, began))
            if state["Running"]:
                run.seen = now
                alive.add(key)
                continue
            run.exit_code = state["ExitCode"]
            if run.exit_code != 255:  # else its engine found it dead, and wrote down when it did
                run.seen = max(began, datetime.fromisoformat(state["FinishedAt"]))
        for key, run in self._runs.items():
            if run.host == host and key not in alive:
                run.has_ended = True
