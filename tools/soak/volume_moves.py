"""Moves, disconnects and kills the node and volume of a PostgreSQL that is written to.

Each row that the database has acknowledged must be there in the end, whatever happened, and it must
never have been a new, empty database. The short form is an end-to-end test, the long one is
`scripts/soak volumes`.
"""

import itertools
import random
import subprocess
import threading
import time
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import Self

from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, wait_for
from tools.lab.host import ROOT, environment

PORT = 5432
PASSWORD = "only-for-the-lab"
VOLUME = "shop_data"
SERVICE = "shop_db"
PSQL = "/usr/lib/postgresql/15/bin/psql"
PAUSE_S = 0.1
"""Between rows: the machine has other things to do."""

ROWS_OF_CONNECTION = 12
RETRY_S = 0.7

VICTIMS = ("client", "leader", "source", "target", "power")
"""What dies during a move: a process, or a host."""

DATABASE = {
    "image": "stackyard/postgres:1",
    "environment": {"POSTGRES_PASSWORD": PASSWORD},
    "volumes": ["data:/var/lib/postgresql"],
    "ports": [f"0.0.0.0:{PORT}:{PORT}"],
    "deploy": {"restart_policy": {"condition": "any", "delay": "1s"}},
}


class Writer:
    """Adds rows one after the other, and remembers those that were acknowledged."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer")
        self.acknowledged: list[int] = []
        self.emptied = ""
        self._turn = 0

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        for turn in itertools.count():
            self._turn = turn
            numbers = range(turn * ROWS_OF_CONNECTION, (turn + 1) * ROWS_OF_CONNECTION)
            inserts = (f"insert into rows values ({n}) returning i" for n in numbers)
            # psql prints the number when the row is committed, and sends the pause after that
            steps = (one for insert in inserts for one in (insert, f"select pg_sleep({PAUSE_S})"))
            done = self._cluster.lab.enter(MANAGER, *_psql(self._cluster, steps, turn), check=False)
            self.acknowledged += [int(line) for line in done.stdout.splitlines() if line.isdigit()]
            if "does not exist" in done.stderr:
                self.emptied = done.stderr
            if self._stop.wait(RETRY_S if done.returncode else 0):
                return

    def wait_for_more(self) -> None:
        """Wait until the database has taken another row."""
        later = (self._turn + 1) * ROWS_OF_CONNECTION  # than those of the present connection
        wait_for("the database to take rows", lambda: max(self.acknowledged, default=0) >= later)


def query(cluster: Cluster, text: str) -> str:
    """Let the manager ask the database through a worker's published port."""
    return cluster.lab.enter(MANAGER, *_psql(cluster, [text], 0)).stdout


def _psql(cluster: Cluster, statements: Iterable[str], turn: int) -> tuple[str, ...]:
    worker = WORKERS[turn % len(WORKERS)]
    target = f"host={cluster.address(worker)} port={PORT} user=postgres connect_timeout=3"
    command = ("env", f"PGPASSWORD={PASSWORD}", "timeout", "10", PSQL, "-X", "-At", target)
    return (*command, "-v", "ON_ERROR_STOP=1", *(f"--command={one}" for one in statements))


class MoveSoak:
    """The steps; each begins and ends with a database that takes rows."""

    def __init__(self, cluster: Cluster, seed: int, say: Callable[[str], None] = print) -> None:
        """Take a cluster of three hosts without services, with the images of the guest book."""
        self._cluster = cluster
        self._rng = random.Random(seed)
        self._victims: list[str] = []
        self._say = say

    def run(self, *, moves: int, kills: int) -> int:
        """Do everything, check the rows, and return their number."""
        file = self._cluster.compose_file({"services": {"db": DATABASE}, "volumes": {"data": {}}})
        self._cluster.stack(
            "deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop"
        )
        create = "create table rows (i int)"
        wait_for("the table", lambda: "CREATE" in query(self._cluster, create), pause_s=RETRY_S)
        with Writer(self._cluster) as writer:
            writer.wait_for_more()
            for number in range(moves):
                target = self._another_host()
                self._say(f"move {number + 1} to h{target}")
                self._cluster.stack("volume", "move", VOLUME, f"h{target}")
                writer.wait_for_more()
                assert self.place() == target
            self.drain()
            writer.wait_for_more()
            self.cut_power()
            writer.wait_for_more()
            for number in range(kills):
                self.kill_a_move(number + 1)
                writer.wait_for_more()
        assert not writer.emptied, writer.emptied
        stored = {int(row) for row in query(self._cluster, "select i from rows").split()}
        lost = set(writer.acknowledged) - stored
        assert not lost, (
            f"{len(lost)} of {len(writer.acknowledged)} rows are lost: {sorted(lost)[:9]}"
        )
        return len(writer.acknowledged)

    def place(self) -> int:
        """The host of the running database."""
        [container] = self._cluster.wait_running(SERVICE, 1)
        return container.host

    def drain(self) -> None:
        """Empty the database's host with its volume."""
        host = self.place()
        self._say(f"drain h{host}")
        self._cluster.stack("node", "drain", "--move-volumes", f"h{host}")
        assert self.place() != host
        self._cluster.stack("node", "update", "--availability", "active", f"h{host}")

    def cut_power(self) -> None:
        """Cut the power of the database's host; the database waits for it."""
        host = self.place()
        if host == MANAGER:
            self._cluster.stack("volume", "move", VOLUME, f"h{WORKERS[0]}")
            host = self.place()
        self._say(f"power h{host} off and on")
        self._cluster.lab.poweroff(host)

        def reasons() -> list[str]:
            return [t.error for t in self._cluster.tasks(SERVICE) if t.state == "pending"]

        wait_for(
            "the database to wait", lambda: any(f"is on h{host}, which" in r for r in reasons())
        )
        self._cluster.lab.poweron(host)
        self._cluster.wait_for_node(host, "ready")

    def kill_a_move(self, number: int) -> None:
        """Begin a move, kill something at a random moment, and run the command again."""
        source = self.place()
        target = self._another_host()
        if not self._victims:  # each of them in turn, in any order
            self._victims = self._rng.sample(VICTIMS, len(VICTIMS))
        victim = self._victims.pop()
        moment_s = self._rng.uniform(0, 12)
        self._say(
            f"kill {number}: {victim} {moment_s:.1f} s after the start, h{source} to h{target}"
        )
        socket = self._cluster.lab.host(MANAGER).stackd_socket
        command = [str(ROOT / ".venv/bin/stack"), "-H", f"unix://{socket}"]
        moving = subprocess.Popen(
            [*command, "volume", "move", VOLUME, f"h{target}"],
            env=environment(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        time.sleep(moment_s)
        if victim == "client":
            moving.kill()
        elif victim == "power":
            host = self._rng.choice([h for h in {source, target} if h != MANAGER])
            self._cluster.lab.poweroff(host)
            self._cluster.lab.poweron(host)
        else:
            host = {"leader": MANAGER, "source": source, "target": target}[victim]
            self._cluster.lab.kill_stackd(host)
            self._cluster.lab.start_stackd(host)
        moving.wait()
        for host in HOSTS:
            self._cluster.wait_for_node(host, "ready")
        wait_for("the move to succeed", lambda: self._is_moved(target))
        assert self.place() == target

    def _is_moved(self, target: int) -> bool:
        done = self._cluster.stack("volume", "move", VOLUME, f"h{target}", code=None)
        return done.returncode == 0

    def _another_host(self) -> int:
        here = self.place()
        return self._rng.choice([host for host in HOSTS if host != here])
