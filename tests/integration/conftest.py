"""One host with a real Docker Engine, for all tests of a run."""

import gc
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tools.lab.engine import image_archive
from tools.lab.lab import Lab

IMAGE = "stackyard/test:1"


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark every test of this directory, so that `scripts/check` leaves it out."""
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.integration)


class RealEngine:
    """The Docker Engine of a lab host, and what tests do to it behind the executor's back."""

    def __init__(self, lab: Lab, shared: Path) -> None:
        self._lab = lab
        self.shared = shared  # what the tests mount below it, the engine sees
        self._host = lab.host(1)
        self.image = IMAGE

    @property
    def socket(self) -> Path:
        return Path(self._host.engine_socket)

    def api(self, method: str, path: str, body: object = None) -> Any:
        return self._lab.engine(1, method, path, body)

    def containers(self) -> list[dict[str, Any]]:
        listed: list[dict[str, Any]] = self.api("GET", "/containers/json?all=1")
        return listed

    def logs(self, container: str) -> str:
        """What a container has printed, on both streams; asked of the stock client."""
        command = ["docker", "-H", f"unix://{self.socket}", "logs", container]
        done = subprocess.run(
            command, check=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        return done.stdout

    def enter(self, *command: str) -> str:
        """What a command prints that runs on the engine's host, where process IDs are its own."""
        return self._lab.enter(1, *command).stdout

    def mount_options(self, pid: int, place: str) -> list[str]:
        """With what options something is mounted for a process, named by its ID on the host."""
        lines = self._lab.enter(1, "cat", f"/proc/{pid}/mounts").stdout.splitlines()
        return next(line.split()[3].split(",") for line in lines if line.split()[1] == place)

    def kill(self) -> None:
        self._lab.kill_engine(1)

    def start(self, *options: str) -> None:
        self._lab.start_engine(1, *options)

    @contextmanager
    def with_user_namespaces(self, first_id: int) -> Iterator[None]:
        """Let containers' users be others on the host from `first_id` on: root, then the rest."""
        self.shared.parent.chmod(0o711)  # dockerd wants its data directory to be within reach
        ids = f"nobody:{first_id}:65536"
        self._lab.enter(1, "sh", "-c", f"echo {ids} | tee /etc/subuid >/etc/subgid")
        self._lab.kill_engine(1, signal.SIGTERM)
        try:
            self.start("--userns-remap", "nobody:nogroup")
            self._lab.load_images(1, image_archive("hello"))
            yield
            self.clear()
        finally:
            self._lab.kill_engine(1, signal.SIGTERM)
            self.start()

    def clear(self) -> None:
        self.start()
        for container in self.containers():
            self.api("DELETE", f"/containers/{container['Id']}?force=1&v=1")


@pytest.fixture(scope="session")
def real_engine() -> Iterator[RealEngine]:
    with (
        tempfile.TemporaryDirectory(prefix="sy-it-", dir="/var/tmp") as directory,
        Lab(state=Path(directory) / "lab") as lab,
    ):
        shared = Path(directory) / "shared"
        shared.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", shared], check=True)
        try:
            subprocess.run(["mount", "--make-shared", shared], check=True)
            lab.up(1)
            yield RealEngine(lab, shared)
            lab.down()
        finally:
            subprocess.run(["umount", "--recursive", "--lazy", shared], check=True)


@pytest.fixture
def engine(real_engine: RealEngine) -> Iterator[RealEngine]:
    """The engine, running and without containers before and after the test."""
    real_engine.clear()
    yield real_engine
    real_engine.clear()


@pytest.fixture
def collected() -> Iterator[None]:
    """What a test has left to the garbage collector is collected while its warnings are ignored."""
    yield
    gc.collect()
