"""Keeps the writers of a volume frozen, by saving it without a mirror for a reader who waits."""

import contextlib
import subprocess
from collections.abc import Iterator, Sequence
from typing import Final

from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.host import LabError, environment

BALLAST: Final = "head -c 80000000 /dev/urandom"
"""Prints more than the buffers on the way can take; the volume needs such a file."""

SAVE: Final = ("volume", "save", "--no-mirror")
KILL_GUARD: Final = """
for child in $(cat /proc/$stackd/task/*/children); do
    if grep -qs freeze_guard /proc/$child/cmdline; then kill -KILL $child; fi
done
"""
"""A script for a host, which kills the guard of the process ``$stackd``."""


class HeldPause:
    """A `SAVE` that has begun its pause; its owner must `close` it."""

    def __init__(self, command: Sequence[str]) -> None:
        self._saving = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment()
        )
        if not self._saving.stdout.read(1):
            raise LabError(f"no pause: {self.finish()}")

    def finish(self) -> str:
        """Read the archive, and return why the command has failed; "" after exit code 0."""
        _, errors = self._saving.communicate()
        code = self._saving.returncode
        return f"exit code {code}: {errors.decode()}" if code else ""

    def close(self) -> None:
        with self._saving:
            self._saving.terminate()


@contextlib.contextmanager
def held_pause(cluster: Cluster, volume: str) -> Iterator[HeldPause]:
    """Begin a pause as soon as the volume's node has reported it."""
    socket = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    command = cluster.lab.argv_in(MANAGER, "stack", "-H", socket, *SAVE, volume)
    with contextlib.closing(wait_for("a pause", lambda: HeldPause(command))) as pause:
        yield pause
