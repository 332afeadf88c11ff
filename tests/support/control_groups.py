"""Real processes in control groups of their own, which stand for containers."""

import os
import secrets
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tools.lab.cluster import wait_for

_TOP = Path("/sys/fs/cgroup")
IS_V1 = (_TOP / "freezer").is_dir()
FREEZERS = _TOP / "freezer" if IS_V1 else _TOP
CAN_FREEZE = os.access(FREEZERS, os.W_OK)


@contextmanager
def memory_group(limit_bytes: int) -> Iterator[Path]:
    """Make a group with so much memory and no swap, and yield its list of processes."""
    group = (_TOP / "memory" if IS_V1 else _TOP) / f"stackyard-test-{secrets.token_hex(8)}"
    limits = {"memory.limit_in_bytes": limit_bytes, "memory.swappiness": 0}
    if not IS_V1:
        (_TOP / "cgroup.subtree_control").write_text("+memory")
        limits = {"memory.max": limit_bytes, "memory.swap.max": 0}
    group.mkdir()
    try:
        for name, limit in limits.items():
            if (group / name).exists():  # a kernel without swap has no limit for it
                (group / name).write_text(str(limit))
        yield group / "cgroup.procs"
    finally:
        wait_for("the group to be empty", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


class GroupedProcess:
    """A process whose group is named after a container; its owner must `close` it."""

    def __init__(self, container_id: str, command: Sequence[str] = ("sleep", "600")) -> None:
        self.group = FREEZERS / f"stackyard-test-{secrets.token_hex(8)}-{container_id}"
        self.group.mkdir()
        self.state = self.group / ("freezer.state" if IS_V1 else "cgroup.freeze")
        self.process = subprocess.Popen(command)
        (self.group / "cgroup.procs").write_text(str(self.process.pid))

    @property
    def is_frozen(self) -> bool:
        return self.state.read_text().strip() not in ("THAWED", "0")

    def freeze(self) -> None:
        self.state.write_text("FROZEN" if IS_V1 else "1")

    def thaw(self) -> None:
        self.state.write_text("THAWED" if IS_V1 else "0")

    def close(self) -> None:
        self.process.kill()
        self.thaw()
        self.process.wait()
        self.group.rmdir()
