"""Real processes in control groups of their own, which stand for containers."""

import os
import secrets
import subprocess
from collections.abc import Sequence
from pathlib import Path

_TOP = Path("/sys/fs/cgroup")
IS_V1 = (_TOP / "freezer").is_dir()
FREEZERS = _TOP / "freezer" if IS_V1 else _TOP
CAN_FREEZE = os.access(FREEZERS, os.W_OK)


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
