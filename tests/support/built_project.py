"""A project whose only service is built from one file, so that a test can see which code runs."""

from pathlib import Path
from subprocess import CompletedProcess

from tools.lab.cluster import COMMAND_LIMIT_S, MANAGER, Cluster
from tools.support.small_image import SMALL

BROKEN = "broken"
"""The code with which the service exits at its start."""

_PROGRAM = f"trap 'exit 0' TERM; [ $(cat /code) = {BROKEN} ] && exit 1; sleep 9999 & wait"
_DOCKERFILE = f'FROM {SMALL}\nCOPY code /code\nCMD ["sh", "-c", "{_PROGRAM}"]\n'


class BuiltProject:
    """The service `web` of a stack, and a client on the host `laptop`, which has `SMALL`."""

    def __init__(
        self, cluster: Cluster, directory: Path, name: str, laptop: int, settings: str = ""
    ) -> None:
        self.name = name
        self.directory = directory
        self._cluster = cluster
        self._laptop = laptop
        directory.mkdir(exist_ok=True)
        (directory / "Dockerfile").write_text(_DOCKERFILE)
        web = f"build: ., restart: always, network_mode: host, {settings}"
        (directory / "compose.yml").write_text(f"name: {name}\nservices:\n  web: {{{web}}}\n")

    def edit(self, code: str) -> None:
        (self.directory / "code").write_text(code)

    def stack(self, words: str, *, code: int = 0, host: int = 0) -> CompletedProcess[str]:
        """Run `stack` in the project's directory, on the laptop or on another `host`."""
        manager = f"unix://{self._cluster.lab.host(MANAGER).stackd_socket}"
        return self.run(host or self._laptop, "stack", "-H", manager, *words.split(), code=code)

    def run(self, host: int, *command: str, code: int = 0) -> CompletedProcess[str]:
        """Run a command on a host, in the project's directory."""
        here = ("env", "-C", str(self.directory), *command)
        done = self._cluster.lab.enter(host, *here, check=False, timeout_s=COMMAND_LIMIT_S)
        assert done.returncode == code, (command, done.stdout, done.stderr)
        return done

    def running_code(self) -> str:
        """Return the code in the service's container, "" if there is no such service."""
        service = f"{self.name}_web"
        if service not in {one["Spec"]["Name"] for one in self._cluster.api("GET", "/services")}:
            return ""
        (container,) = self._cluster.wait_running(service, 1)
        return self._cluster.enter(container, "cat", "/code").stdout
