"""PostgreSQL with the tables of pgbench: its files, its load, and a client that notes each write.

`backup_trial` backs such a database up. This module matches text of psql and PostgreSQL.
"""

import contextlib
import mmap
import os
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from pathlib import Path

from tools.lab.cluster import wait_for
from tools.lab.host import NETNS, LabError, run
from tools.lab.lab import Lab
from tools.lab.programs import tool

IMAGE = "stackyard/recipe-postgres:1"
DATA = "/var/lib/postgresql/data"
TRANSACTIONS_PER_S = 100

_MB_PER_SCALE = 15.7
_ACCOUNTS_PER_SCALE = 100_000
_CONNECTIONS = 4
_PAGE_BYTES = 8192
_PROBE_EVERY_S = 0.01
_LONGEST_LOAD_S = 3600
_START_AND_READY = re.compile(
    r"^(\S+) .*(?:starting PostgreSQL|ready to accept conn)", re.MULTILINE
)

# The buffers of a database that has run for hours are full, so that each changed page pushes
# another one out to the files. Small buffers reach that state within seconds.
_CREATE = """
initdb --data-checksums --no-sync --auth trust --locale C
echo 'host all all all trust' >>$PGDATA/pg_hba.conf
printf '%s\\n' "listen_addresses = '*'" 'jit = off' 'shared_buffers = 16MB' \\
    >>$PGDATA/postgresql.conf
exec postgres -c fsync=off -c wal_level=minimal -c max_wal_senders=0 -c maintenance_work_mem=1GB
"""
_BALANCES = """
select (select sum(delta) from pgbench_history), (select sum(bbalance) from pgbench_branches),
    (select sum(tbalance) from pgbench_tellers), sum(abalance), count(*) from pgbench_accounts
"""


class Database:
    """The server on one host of a lab, as clients on another host reach it."""

    def __init__(self, lab: Lab, host: int, client_host: int) -> None:
        """Fetch the clients, if necessary."""
        self._lab = lab
        self._host = host
        self._client_host = client_host
        self._psql = tool("psql") / "usr/lib/postgresql/15/bin/psql"
        self._pgbench = tool("pgbench") / "usr/lib/postgresql/15/bin/pgbench"
        self._libraries = ":".join(map(str, (tool("psql") / "usr/lib").iterdir()))

    def generate(self, directory: Path, size_mb: int) -> None:
        """Write the files of a new database into a directory, with a server that ends again."""
        directory.mkdir()
        become = f"chown postgres {DATA}; exec busybox start-stop-daemon -S -c postgres -p /none"
        container = {
            "Image": IMAGE,
            "Entrypoint": ["sh", "-ec", f'{become} -x /bin/sh -- -ec "$0"', _CREATE],
            "HostConfig": {"NetworkMode": "host", "Binds": [f"{directory}:{DATA}"]},
        }
        self._lab.engine(self._host, "POST", "/containers/create?name=generator", container)
        self._lab.engine(self._host, "POST", "/containers/generator/start")
        self.wait_until_ready()
        scale = max(1, round(size_mb / _MB_PER_SCALE))
        run(*self._argv(self._pgbench, "--initialize", "--quiet", f"--scale={scale}"))
        self.sql("create table probe (number int primary key)")
        self.sql("create extension amcheck version '1.0'")
        self._lab.engine(self._host, "POST", "/containers/generator/stop?t=50")
        self._lab.engine(self._host, "DELETE", "/containers/generator")
        for file in directory.rglob("*"):  # the image's cp keeps only whole seconds
            seconds = int(file.stat().st_mtime)
            os.utime(file, (seconds, seconds))

    def wait_until_ready(self, limit_s: float = 600) -> None:
        """Wait until the server answers."""
        wait_for("PostgreSQL", lambda: self.sql("select 1"), limit_s=limit_s, pause_s=0.5)

    def startup_s(self) -> float:
        """Return how long the server has taken to start, with its crash recovery, by its log."""
        docker = ("docker", "-H", f"unix://{self._lab.host(self._host).engine_socket}")
        container = run(*docker, "ps", "--quiet", "--filter", f"ancestor={IMAGE}").stdout.strip()
        log = run(*docker, "logs", "--timestamps", container).stderr
        started, ready = map(datetime.fromisoformat, _START_AND_READY.findall(log))
        return (ready - started).total_seconds()

    def sql(self, statement: str) -> str:
        """Return the rows of a statement, with "|" between the columns."""
        return run(*self._argv(self._psql, "-XqAt", "-c", statement)).stdout.strip()

    def log_position(self) -> int:
        """Return how many bytes the server has ever written to its log."""
        return int(self.sql("select pg_current_wal_insert_lsn() - '0/0'"))

    def transact(self, count: int) -> None:
        """Run so many transactions of pgbench as fast as possible."""
        run(*self._load_argv(f"--transactions={count // _CONNECTIONS}"))

    @contextlib.contextmanager
    def loaded(self, seconds: int = _LONGEST_LOAD_S) -> Iterator[subprocess.Popen[bytes]]:
        """Run pgbench at a steady rate for so long, or until the context ends."""
        argv = self._load_argv(f"--rate={TRANSACTIONS_PER_S}", f"--time={seconds}")
        with subprocess.Popen(argv, stdout=subprocess.DEVNULL) as pgbench:
            try:
                yield pgbench
                if pgbench.poll():
                    raise LabError(f"pgbench has ended with exit code {pgbench.returncode}")
            finally:
                pgbench.kill()

    @contextlib.contextmanager
    def probed(self) -> Iterator[Probe]:
        """Insert a row every 10 ms while the context lasts."""
        insert = "insert into probe select coalesce(max(number), 0) + 1 from probe returning number"
        argv = self._argv(self._psql, "-XqAt")
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as psql:
            try:
                assert psql.stdin is not None
                psql.stdin.write(f"{insert} \\watch {_PROBE_EVERY_S}\n".encode())
                psql.stdin.flush()
                probe = Probe(psql)
                probe.wait_for_a_write()
                yield probe
            finally:
                psql.kill()

    def check(self) -> int:
        """Check the tables and the largest index, and return the number of the last probe.

        Reading a page checks its checksum. Each transaction adds the same amount to four tables.
        """
        *sums, accounts = self.sql(_BALANCES).split("|")
        assert len(set(sums)) == 1, f"the balances differ: {sums}"
        scale = int(self.sql("select count(*) from pgbench_branches"))
        assert int(accounts) == scale * _ACCOUNTS_PER_SCALE, f"there are {accounts} accounts"
        self.sql("select bt_index_check('pgbench_accounts_pkey')")
        count, last = map(int, self.sql("select count(*), max(number) from probe").split("|"))
        assert count == last, f"{last - count} rows are missing before the last one"
        return last

    def _load_argv(self, *options: str) -> list[str]:
        steady = ("--no-vacuum", "--protocol=prepared", f"--client={_CONNECTIONS}")
        return self._argv(self._pgbench, *steady, *options)

    def _argv(self, program: Path, *options: str) -> list[str]:
        """Return a command line whose process is the client itself, so that a signal ends it."""
        network = NETNS / self._lab.host(self._client_host).label
        variables = (f"LD_LIBRARY_PATH={self._libraries}", "PGCONNECT_TIMEOUT=5")
        server = f"postgresql://postgres@{self._lab.host(self._host).address}/postgres"
        return ["nsenter", f"--net={network}", "env", *variables, str(program), *options, server]


class Probe:
    """The writes that the database has acknowledged to one client.

    Attributes:
        acknowledged: the Unix time of each write, by its number.
    """

    def __init__(self, psql: subprocess.Popen[bytes]) -> None:
        """Begin to read the numbers that `psql` prints."""
        self.acknowledged: dict[int, float] = {}
        self._psql = psql
        threading.Thread(target=self._read, daemon=True).start()

    def wait_for_a_write(self) -> None:
        """Wait for one more write, so that a gap which is open now has an end."""
        count = len(self.acknowledged)
        wait_for("a write", lambda: len(self.acknowledged) > count, pause_s=_PROBE_EVERY_S)

    def longest_gap_s(self) -> float:
        """Return the longest time between two acknowledged writes."""
        times = list(self.acknowledged.values())
        return max(later - earlier for earlier, later in pairwise(times))

    def _read(self) -> None:
        assert self._psql.stdout is not None
        with contextlib.suppress(ValueError):  # the pipe was closed
            for line in self._psql.stdout:
                if line.strip().isdigit():
                    self.acknowledged[int(line)] = time.time()  # noqa: TID251 - as the API's times


def changed_bytes(data: Path, since: int) -> int:
    """Return the size of the pages in a database's files that have changed since a log position.

    Each page begins with the position of its last change, as two numbers of 32 bits.
    """
    pages = 0
    step = _PAGE_BYTES // 4
    for path in data.glob("base/*/[0-9]*"):
        if not path.stat().st_size:
            continue
        with (
            path.open("rb") as file,
            mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped,
            memoryview(mapped).cast("I") as words,
        ):
            halves = zip(words[::step].tolist(), words[1::step].tolist(), strict=True)
            pages += sum(high << 32 | low > since for high, low in halves)
    return pages * _PAGE_BYTES
