"""The steps of which `tools.visitors.events` are made, which are the same on both sides."""

import dataclasses
import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from tools.lab.cluster import Container
from tools.lab.host import LabError
from tools.visitors.project import Release, write_project
from tools.visitors.records import Deployment, Record, Span
from tools.visitors.servers import Done, output_of
from tools.visitors.sides import Side
from tools.visitors.times import Times
from tools.visitors.traffic import Traffic

FIRST_RELEASE = Release()
DEPLOY_LIMIT_S = 300
RECOVERY_LIMIT_S = 120
"""A site serves steadily within this time of the end of an event."""
_POLL_S = 1


class Site:
    """One form of the site on one side. It meets the other side's at the barrier `together`."""

    def __init__(self, side: Side, form: str, times: Times, together: threading.Barrier) -> None:
        self.side = side
        self.times = times
        self.traffic = Traffic(side)
        self.record = Record()
        self.form = form
        self._together = together

    def launch(self, release: Release = FIRST_RELEASE) -> None:
        """Deploy the site, and open it once it serves."""
        self.deploy(release)
        if not self.wait_until_steady():
            raise LabError(f"{self.side.name} does not start; see {self.side.directory}")
        self.open()

    def open(self) -> None:
        """Wait for the other side, and count failed requests from then on."""
        self.meet()
        self.record.opened_s = time.monotonic()

    def close(self) -> None:
        """Complete the record, keep it in the directory, and remove the site."""
        self.record.requests = self.traffic.requests()
        record = json.dumps(dataclasses.asdict(self.record))
        (self.side.directory / "record.json").write_text(record)
        self.side.command("ps", "--all", "--no-trunc")
        self.side.command("down")

    def meet(self) -> None:
        """Wait until the other side has come as far."""
        self._together.wait()

    def deploy(self, release: Release, timeout_s: int = DEPLOY_LIMIT_S) -> Done:
        """Deploy a release, and write the exit code down."""
        write_project(self.side.directory, self.form, self.side.domain, release, self.times)
        done = self.side.deploy(timeout_s)
        self.record.deployments.append(Deployment(release.name, time.monotonic(), done.returncode))
        return done

    def command(self, *arguments: str) -> None:
        """Run a command that `stack` and Compose share."""
        output_of(self.side.command(*arguments))

    def containers(self, service: str) -> list[Container]:
        return list(self.side.containers(service))

    def strike(self, service: str, signal: str) -> Container:
        """Send a signal to one of a service's containers. The requests under way may fail."""
        containers = self.containers(service)
        if not containers:
            raise LabError(f"{self.side.name}: {service} has no container")
        began_s = time.monotonic()
        self.signal(containers[0], signal)
        self.record.signals.append(Span(began_s, time.monotonic()))
        return containers[0]

    def signal(self, container: Container, name: str) -> None:
        """Send a signal to a container's program. Its engine would take a kill for a wanted stop."""
        lab = self.side.servers.lab
        pid = lab.engine(container.host, "GET", f"/containers/{container.id}/json")["State"]["Pid"]
        if not pid:
            raise LabError(f"{self.side.name}: the container of {container.service} has ended")
        lab.enter(container.host, "kill", f"-{name}", str(pid))

    @contextmanager
    def lasting(self, duration_s: float) -> Iterator[None]:
        """Let some steps take the same time on both sides, however long their commands wait."""
        deadline_s = time.monotonic() + duration_s
        yield
        self.wait(deadline_s - time.monotonic())

    def wait(self, duration_s: float) -> None:
        """Let time pass, unless the event is broken off."""
        deadline_s = time.monotonic() + duration_s
        while not self._together.broken:
            left_s = deadline_s - time.monotonic()
            if left_s <= 0:
                return
            time.sleep(min(left_s, _POLL_S))
        raise threading.BrokenBarrierError

    def wait_until_steady(self) -> bool:
        """Wait until the last release serves all requests, and return whether it does."""
        began_s = time.monotonic()
        release = self.record.deployments[-1].release
        while self.traffic.served_for_s(release, began_s) < self.times.steady_s:
            if time.monotonic() > began_s + RECOVERY_LIMIT_S:
                return False
            self.wait(_POLL_S)
        return True
