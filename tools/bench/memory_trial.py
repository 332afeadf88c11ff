"""Backs up a busy database that is far larger than its node's memory, for `scripts/bench/backups`."""

import time
from typing import NamedTuple

from tools.bench.backup_trial import LIMIT_S, SOURCE, VOLUME, Trial
from tools.lab.cluster import wait_for
from tools.lab.host import count_host_memory, limit_host_memory

_RUNS = 2
_DUMP = ["pg_dumpall", "-h", "127.0.0.1", "-U", "postgres", "--clean", "--if-exists"]
_RESTORE = ["psql", "-h", "127.0.0.1", "-U", "postgres"]  # required, but not measured


class Dump(NamedTuple):
    """How long a backup with a dump has taken, and the longest wait of a client meanwhile."""

    run_s: float
    gap_s: float


class MemoryTrial(Trial):
    """A trial with other phases after `set_up` and `generate`."""

    def back_up_files(self, memory_mib: int, load_s: int) -> None:
        """Measure the pauses under load, with a `max_pause` that cuts none of them short."""
        count_host_memory(self.lab.host(SOURCE))
        self.deploy(max_pause="10m")
        wait_for("the first backup", self._newest_backup_at, limit_s=LIMIT_S)
        self.lab.enter(SOURCE, "sync", "--file-system", str(self._data()))
        limit_host_memory(self.lab.host(SOURCE), memory_mib << 20)
        for _ in range(_RUNS):
            with self._database.loaded(load_s) as pgbench:
                pgbench.wait()
            self.figures.run_s = self._back_up("--keep", "0")
        self.figures.pause_s = max(self._pauses_s()[-_RUNS:])

    def back_up_dump(self) -> Dump:
        """Take the doctor's advice, and back up a dump under load."""
        pauses = self._pauses_s()
        self._deploy(backups=1, max_pause="10m", dump=_DUMP, restore=_RESTORE)
        with self._database.loaded(), self._database.probed() as probe:
            began_s = time.monotonic()
            self._cluster.stack("backup", "run", "--keep", "0", VOLUME)
            took_s = time.monotonic() - began_s
            probe.wait_for_a_write()
        assert self._pauses_s() == pauses, "the dump has paused the database"
        return Dump(took_s, probe.longest_gap_s())
