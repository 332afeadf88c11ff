"""Runs `visitor.py` for one side, and reads what it has written down."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tools.lab.host import LabError
from tools.visitors.records import Request
from tools.visitors.sides import Side

USUAL_RATE_PER_S = 2
_SILENCE_S = 3
"""A site that has answered no read and no write for so long may be down."""


class Traffic:
    """The requests to one site."""

    def __init__(self, side: Side) -> None:
        self._side = side
        self._addresses = [side.servers.lab.host(host).address for host in side.hosts]
        self._log = side.directory / "requests.jsonl"
        self._visitor: subprocess.Popen[str] | None = None

    @contextmanager
    def flowing(self) -> Iterator[None]:
        """Send requests for as long as the context lasts, and then wait for their answers."""
        side = self._side
        options = ["--balance"] if side.has_balancer else []
        command = side.servers.client.argv(
            sys.executable, "-P", str(Path(__file__).with_name("visitor.py")), *options,
            str(side.servers.certificate), side.domain, str(side.port), *self._addresses,
        )  # fmt: skip
        with (
            self._log.open("a") as log,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, text=True) as visitor,
        ):
            self._visitor = visitor
            self.set_rate(USUAL_RATE_PER_S)
            yield
        if visitor.returncode:
            raise LabError(f"the visitor ended with exit code {visitor.returncode}")

    def set_rate(self, per_s: float) -> None:
        print(per_s, file=self._visitor.stdin, flush=True)

    def requests(self) -> list[Request]:
        """Return the requests that have ended, in the order of their sending."""
        *lines, _unfinished = self._log.read_text().split("\n")
        return sorted(Request(**json.loads(line)) for line in lines)

    def served_for_s(self, release: str, since_s: float) -> float:
        """Return for how long a release has answered each request, up to the first open one."""
        served: list[float] = []
        for number, request in enumerate(self.requests()):
            if request.number != number:
                break
            if request.release == release and request.sent_s >= since_s:
                served.append(request.sent_s)
            else:
                served.clear()
        return served[-1] - served[0] if served else 0

    def may_be_down(self) -> bool:
        since_s = time.monotonic() - _SILENCE_S
        recent = (request for request in self.requests() if request.ended_s >= since_s)
        return all(request.error for request in recent if request.needs_database)

    def orders(self) -> list[str] | None:
        """Return the orders that the site lists, or None if it does not answer."""
        side = self._side
        place = f"{side.domain}:{side.port}"
        done = side.servers.client.run(
            "curl", "-sf", "--noproxy", "*", "--cacert", str(side.servers.certificate),
            "--resolve", f"{place}:{','.join(self._addresses)}", f"https://{place}/orders",
        )  # fmt: skip
        return None if done.returncode else done.stdout.split()
