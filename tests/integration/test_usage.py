"""Counters that are read from the kernel equal those of `docker stats`."""

import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

from cluster.model.messages.usage import UsageCounters
from tests.integration.conftest import RealEngine
from tests.integration.nodes import MARKS
from tools.lab.cluster import wait_for

pytestmark = MARKS

WORK = """
write() { rm -f /file; dd if=/dev/zero of=/file bs=1M count=20 conv=fsync 2>/dev/null; }
write; trap 'write; echo written' USR1
ping -q -c 5 -i 0.2 -s 1000 $(ip route | awk '/default/ {print $3}') >/dev/null
n=0; while [ $n -lt 100000 ]; do n=$((n+1)); done
sleep 1000 & sleep 1000 & echo done; while :; do wait; done
"""


READ = """
import sys, time, msgspec
from pathlib import Path
from cluster.features.usage.node.reader import RunningContainer, UsageReader

found = UsageReader(Path("/")).read(
    [RunningContainer("t", sys.argv[1], int(sys.argv[2]))], "/", time.time()
)
print(msgspec.json.encode(found).decode())
"""


class Measured:
    """A container that has done some of everything and is idle now."""

    def __init__(self, engine: RealEngine) -> None:
        self._engine = engine
        settings = {
            "Image": engine.image,
            "Cmd": ["sh", "-c", WORK],
            "HostConfig": {"Memory": 64 << 20},
        }
        self.id = engine.api("POST", "/containers/create", settings)["Id"]
        engine.api("POST", f"/containers/{self.id}/start")
        wait_for("its work to be done", lambda: "done" in engine.logs(self.id))
        self._pid = engine.api("GET", f"/containers/{self.id}/json")["State"]["Pid"]

    def read(self) -> UsageCounters:
        """Read the kernel's counters on the engine's host."""
        printed = self._engine.enter(sys.executable, "-c", READ, self.id, str(self._pid))
        return msgspec.json.decode(printed, type=UsageCounters)

    def fill_cache(self) -> None:
        """Have the container write its file anew."""
        before = self._engine.logs(self.id).count("written")
        self._engine.api("POST", f"/containers/{self.id}/kill?signal=USR1")
        wait_for("the file", lambda: self._engine.logs(self.id).count("written") > before)

    def stats(self) -> dict[str, Any]:
        found: dict[str, Any] = self._engine.api(
            "GET", f"/containers/{self.id}/stats?stream=false&one-shot=true"
        )
        return found


@pytest.fixture
def measured(engine: RealEngine) -> Measured:
    return Measured(engine)


def docker_memory(stats: dict[str, Any]) -> int:
    """Memory as Docker's command line computes it from the engine's statistics."""
    memory = stats["memory_stats"]
    details = memory["stats"]
    return int(memory["usage"] - details.get("total_inactive_file", details.get("inactive_file")))


def transferred(stats: dict[str, Any], kind: str) -> int:
    entries = stats["blkio_stats"]["io_service_bytes_recursive"] or []
    return sum(entry["value"] for entry in entries if entry["op"].lower() == kind)


def test_counters_equal_those_of_docker_stats(measured: Measured) -> None:
    [before], stats, read = measured.read().tasks, measured.stats(), measured.read()
    [after] = read.tasks
    assert before.cpu_s <= stats["cpu_stats"]["cpu_usage"]["total_usage"] / 1e9 <= after.cpu_s
    assert before.cpu_s > 0.01
    assert after.memory_limit_bytes == stats["memory_stats"]["limit"] == 64 << 20
    assert after.processes == stats["pids_stats"]["current"] == 3
    [device] = stats["networks"].values()
    assert before.received_bytes <= device["rx_bytes"] <= after.received_bytes
    assert before.sent_packets <= device["tx_packets"] <= after.sent_packets
    assert before.received_bytes > 5000
    assert before.read_bytes <= transferred(stats, "read") <= after.read_bytes
    assert before.written_bytes <= transferred(stats, "write") <= after.written_bytes
    if Path("/sys/fs/cgroup/cgroup.controllers").exists():  # others count limited devices only
        assert before.written_bytes >= 20 << 20
    assert 0 < read.at - after.started_at < 300

    def steady() -> tuple[UsageCounters, dict[str, Any]] | None:
        """Read at a moment when the kernel is not dropping the cache, as it may at any time."""
        first, counters, last = measured.stats(), measured.read(), measured.stats()
        drift = abs(first["memory_stats"]["usage"] - last["memory_stats"]["usage"])
        drift += abs(docker_memory(first) - docker_memory(last))
        return (counters, last) if drift <= 128 << 10 else None

    for _ in range(3):  # the numbers are equal in any case, but only a cache sets the two apart
        read, stats = wait_for("the memory to be steady", steady)
        [task] = read.tasks
        assert abs(task.memory_bytes - docker_memory(stats)) <= 256 << 10
        assert abs(task.memory_usage_bytes - stats["memory_stats"]["usage"]) <= 256 << 10
        if task.memory_usage_bytes - task.memory_bytes > 1 << 20:
            break
        measured.fill_cache()


def test_an_ended_container_is_left_out(engine: RealEngine, measured: Measured) -> None:
    assert len(measured.read().tasks) == 1
    engine.api("POST", f"/containers/{measured.id}/kill")
    wait_for("it to be left out", lambda: not measured.read().tasks, limit_s=30)
