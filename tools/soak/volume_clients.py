"""The services of the soak test of volumes, and clients that write to them from outside of the cluster.

The servers other than PostgreSQL are in `volume_programs`.
"""

import contextlib
import itertools
import os
import select
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, wait_for
from tools.lab.host import LabError, environment
from tools.soak import volume_programs
from tools.soak.volume_moves import DATABASE, PASSWORD, PORT, PSQL

STACK = "shop"
PATIENCE_S = 3.0
"""After this time without a response a writer connects again, through the next host."""

_SQL = {
    "identity": "select system_identifier from pg_control_system();",
    "put": "insert into rows values ({}) returning 'stored';",
    "list": "select string_agg(i::text, ' ') from rows;",
}


@dataclass(frozen=True)
class Workload:
    """A service with one task; without `arguments` for the program it is PostgreSQL."""

    name: str
    port: int
    volumes: tuple[str, ...]
    arguments: tuple[str, ...] = ()

    @property
    def service(self) -> str:
        """Its name in the cluster."""
        return f"{STACK}_{self.name}"

    def compose(self) -> Mapping[str, Any]:
        """Its part of a compose file."""
        if not self.arguments:
            return DATABASE
        program = Path(volume_programs.__file__).read_text()
        return {
            "image": "stackyard/test:1",
            "command": ["python3", "-c", program, *self.arguments],
            "volumes": [f"{volume}:/{volume}" for volume in self.volumes],
            "ports": [f"{self.port}:{volume_programs.PORT}"],
            "deploy": DATABASE["deploy"],
        }


DB = Workload("db", PORT, ("data",))
STORE = Workload("store", 7001, ("objects",), ("objects", "/objects"))
APP = Workload("app", 7002, ("assets", "state"), ("journal", "app", "/assets", "/state"))
WORKER = Workload("worker", 7003, ("assets",), ("journal", "worker", "/assets"))


def deploy(cluster: Cluster, workloads: Sequence[Workload], *constraints: str) -> None:
    """Deploy services as one stack."""
    services = {one.name: dict(one.compose()) for one in workloads}
    for service in services.values():
        service["deploy"] = {**service["deploy"], "placement": {"constraints": constraints}}
    volumes: dict[str, object] = {volume: {} for one in workloads for volume in one.volumes}
    file = cluster.compose_file({"services": services, "volumes": volumes})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", STACK)


class Client:
    """Writes numbers to a service, one after the other, and remembers what was acknowledged.

    Attributes:
        acknowledged: each number with the monotonic time of its acknowledgement.
        identities: of the data that responded; a second one is a new, empty volume.
        damage: what the service said of its files when it refused a write.
    """

    def __init__(self, cluster: Cluster, machine: ClientHost, workload: Workload) -> None:
        self.workload = workload
        self.acknowledged: list[tuple[int, float]] = []
        self.identities: set[str] = set()
        self.damage: set[str] = set()
        self._machine = machine
        self._numbers = itertools.count(1)
        self._addresses = itertools.cycle([cluster.address(host) for host in cluster.hosts])

    def prepare(self, ballast_bytes: int) -> None:
        """Wait for the new service; make its table, or other files of a size in each volume."""
        wait_for(f"{self.workload.name} to respond", lambda: self.ask("identity"), pause_s=0.5)
        if self.workload is DB:
            self.ask("create table rows (i int); select 1;")
        elif ballast_bytes:
            self.ask(f"grow {ballast_bytes}", limit_s=900)

    def use_only(self, address: str) -> None:
        """Connect to one host from now on, as a plain container has its port only there."""
        self._addresses = itertools.cycle([address])

    def ask(self, request: str, limit_s: float = 20) -> str:
        """Send one request on a connection of its own.

        Raises:
            LabError: there was no response.
        """
        with self._connected(limit_s) as ask:
            return ask(request)

    @contextlib.contextmanager
    def writing(self, pause_s: float, retry_s: float) -> Iterator[None]:
        """Write as long as the context lasts, with a pause after each write and each failure."""
        stop = threading.Event()
        thread = threading.Thread(target=self._write, args=(stop, pause_s, retry_s))
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def has_written_since(self, moment: float) -> bool:
        """Whether a write was acknowledged after a monotonic time."""
        return bool(self.acknowledged) and self.acknowledged[-1][1] > moment

    def gaps(self, since: float, until: float) -> list[float]:
        """The seconds between acknowledgements from one monotonic time to another."""
        moments = [since, *(at for _, at in self.acknowledged if since < at < until), until]
        return [later - earlier for earlier, later in itertools.pairwise(moments)]

    def _write(self, stop: threading.Event, pause_s: float, retry_s: float) -> None:
        while not stop.is_set():
            with contextlib.suppress(LabError), self._connected(PATIENCE_S) as ask:
                self.identities.add(ask("identity"))
                for number in self._numbers:
                    if (response := ask(f"put {number}")) == "stored":
                        self.acknowledged.append((number, time.monotonic()))
                    else:
                        self.damage.add(response)
                    if stop.wait(pause_s):
                        return
            stop.wait(retry_s)

    @contextlib.contextmanager
    def _connected(self, limit_s: float) -> Iterator[Callable[[str], str]]:
        address = next(self._addresses)
        port = self.workload.port
        command = ["busybox", "nc", address, str(port)]
        if self.workload is DB:
            target = f"host={address} port={port} user=postgres"
            command = [PSQL, "-XAtq", "-v", "ON_ERROR_STOP=1", target]
        process = subprocess.Popen(
            self._machine.argv(*command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env={**environment(), "PGPASSWORD": PASSWORD, "PGSSLMODE": "disable"},
            bufsize=0,
        )

        def ask(request: str) -> str:
            assert process.stdin
            assert process.stdout
            verb, _, number = request.partition(" ")
            if self.workload is DB and verb in _SQL:
                request = _SQL[verb].format(number)
            with contextlib.suppress(BrokenPipeError):  # its output ends, too
                process.stdin.write(f"{request}\n".encode())
            response = b""
            while not response.endswith(b"\n"):
                is_there = select.select([process.stdout], [], [], limit_s)[0]
                if not (more := is_there and os.read(process.stdout.fileno(), 1 << 16)):
                    raise LabError(f"{self.workload.name} does not respond at {address}")
                response += more
            return response.decode().strip()

        with process:
            try:
                yield ask
            finally:
                process.kill()
