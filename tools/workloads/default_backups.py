"""Watches the default backups of a volume while the disks of its cluster fill, for the soak tests.

The hosts need disks and clocks of their own. A broken promise is an `AssertionError`.

The file says nothing about backups, and the clocks jump, so the schedule makes each backup and no
command does. In the end the volume grows twice, with the free room of `ROOMS_BYTES`. A run fails if:

* a request fails;
* another node has no backup a minute after the start, after a jump of the clocks, or once the disks
  have room again;
* the default takes a disk below `SHORT_BYTES` for a moment, or keeps it below `SPARE_BYTES`;
* the doctor does not name the lack of room, or still names it afterwards.
"""

import contextlib
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import msgspec

from cluster.model.units import SECOND_NS
from cluster.model.volumes.volume import VolumeBackup
from cluster.runtime.clock import SystemClock
from tools.lab.cluster import HOSTS, wait_for
from tools.lab.lab import Lab

MIB = 1 << 20
DISK_BYTES = 3000 * MIB
SPARE_BYTES = DISK_BYTES // 4
"""The default leaves so much of a disk free."""

SHORT_BYTES = DISK_BYTES * 15 // 100
"""A node ends a copy once it sees that the spare room is cut into, and long before this is left."""

GROWTH_BYTES = 200 * MIB
ROOMS_BYTES = (SPARE_BYTES + GROWTH_BYTES // 2, GROWTH_BYTES - 10 * MIB)
"""A backup of the growth would cut into the spare room of the first, and fill the second."""

OTHER_WRITES_BYTES = 48 * MIB
"""Meanwhile the site writes too, and PostgreSQL and Raft may each begin a segment of their logs."""

INTERVAL_S = 3600
"""The clocks jump so far for a backup, as a long pause stretches the interval of five minutes."""

_BACKUP_LIMIT_S = 330
"""A run that has failed is repeated within the interval, by a clock that does not jump."""

_GIVING_WAY_S = 15
_SAMPLE_S = 0.05


class DefaultBackups:
    """The backups of one volume whose file says nothing about them."""

    def __init__(
        self,
        lab: Lab,
        volume: str,
        pass_time: Callable[[float], float],
        diagnose: Callable[[], str],
        say: Callable[[str], None] = print,
    ) -> None:
        """`pass_time` lets the clocks jump, and returns their lead; `diagnose` runs the doctor."""
        self._lab = lab
        self._volume = volume
        self._pass_time = pass_time
        self._diagnose = diagnose
        self._say = say

    def expect_first(self, limit_s: float) -> None:
        wait_for("the first default backup", self._newest_s, limit_s=limit_s)

    def expect_next(self) -> None:
        """Let an interval pass, and wait until another node has a backup of that time."""
        now_s = SystemClock().now() / SECOND_NS
        since_s = now_s + self._pass_time(INTERVAL_S) - INTERVAL_S / 2
        wait_for("a default backup", lambda: self._newest_s() > since_s, limit_s=_BACKUP_LIMIT_S)

    def fill_disks(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Let the volume outgrow the room for its backups, fill the disks, and free them again."""
        (data,) = filter(Path.exists, map(self._data_on, HOSTS))
        for room_bytes in ROOMS_BYTES:
            (data / "growth").write_bytes(os.urandom(GROWTH_BYTES))
            for host in HOSTS:
                self._lab.fill_disk(host, room_bytes)
            with self._keeping_free(min(room_bytes, SHORT_BYTES) - OTHER_WRITES_BYTES):
                self._pass_time(INTERVAL_S)
                wait_for("the doctor to name the lack of room", self._lacks_room, pause_s=2)
                meanwhile()
                self._expect_free(min(room_bytes, SPARE_BYTES) - OTHER_WRITES_BYTES)
            for host in HOSTS:
                self._lab.free_disk(host)
            self.expect_next()
            wait_for("the doctor to see room", lambda: not self._lacks_room(), pause_s=2)

    @contextlib.contextmanager
    def _keeping_free(self, least_bytes: int) -> Iterator[None]:
        """Fail if a disk has less room at any moment."""
        ended = Event()

        def lowest_bytes() -> int:
            lowest = DISK_BYTES
            while not ended.wait(_SAMPLE_S):
                lowest = min(lowest, *map(self._lab.free_bytes, HOSTS))
            return lowest

        with ThreadPoolExecutor(1) as pool:
            watch = pool.submit(lowest_bytes)
            try:
                yield
            finally:
                ended.set()
                text = f"{watch.result() // MIB} MiB free, and must keep {least_bytes // MIB}"
                self._say(f"the fullest disk had {text}")
        assert watch.result() >= least_bytes, f"the default has filled a disk, which had {text}"

    def _expect_free(self, least_bytes: int) -> None:
        wait_for(
            f"each disk to have {least_bytes // MIB} MiB free again",
            lambda: min(map(self._lab.free_bytes, HOSTS)) >= least_bytes,
            limit_s=_GIVING_WAY_S,
        )

    def _lacks_room(self) -> bool:
        lines = self._diagnose().splitlines()
        return any(self._volume in line and "a quarter of each disk" in line for line in lines)

    def _newest_s(self) -> float:
        """Return the Unix time of the newest backup on a host without the volume; 0 for none."""
        times_ns = [0]
        for host in (one for one in HOSTS if not self._data_on(one).exists()):
            records = self._engine_directory(host) / "stackyard-copies" / self._volume
            for path in records.glob("[!.]*/copy.json"):
                with contextlib.suppress(FileNotFoundError):  # it was removed meanwhile
                    backup = msgspec.json.decode(path.read_bytes(), type=VolumeBackup)
                    times_ns.append(backup.taken_at)
        return max(times_ns) / SECOND_NS

    def _data_on(self, host: int) -> Path:
        return self._engine_directory(host) / "volumes" / self._volume / "_data"

    def _engine_directory(self, host: int) -> Path:
        return self._lab.path_in(host, self._lab.host(host).directory / "data")
