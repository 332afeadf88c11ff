"""One application under Docker Compose or on the cluster, used with the same commands on both."""

import json
import shutil
from pathlib import Path

import yaml

from tools.applications.catalogue import Application
from tools.applications.client import PAUSE_S, READY_LIMIT_S, Client
from tools.lab.cluster import Container, wait_for
from tools.lab.host import LabError
from tools.workloads.deploying_machines import Machine

PROJECTS = Path(__file__).with_name("projects")

_CLIENT_LIMIT_S = 120.0


class Project:
    """A copy of a directory of `projects/` on a machine.

    Attributes:
        name: of the project or stack.
        nodes: the hosts that publish its ports.
    """

    def __init__(self, source: str, machine: Machine) -> None:
        self.is_stack = machine.is_stackyard
        self.name = source if self.is_stack else f"compose-{source}"
        self.nodes = machine.nodes
        self._program = machine.variables.get("COMPOSE", "stack")
        self._machine = machine
        self._cluster = machine.cluster
        self._directory = machine.directory / self.name
        shutil.copytree(PROJECTS / source, self._directory)
        described = yaml.safe_load((self._directory / "compose.yaml").read_text())
        self._services = sorted(described["services"])
        # `change_variable` writes to it, and a running stack gets no override that it has lacked.
        (self._directory / "compose.override.yaml").write_text("services: {}")

    def command(self, *arguments: str) -> None:
        """Run `stack` or Compose in the project's directory."""
        done = self._machine.run(self._directory, self._program, *arguments)
        assert done.returncode == 0, f"{self.name}: {arguments}: {done.returncode}: {done.stdout}"

    def up(self) -> None:
        self.command("up", "-d", "--pull", "never")

    def restart(self) -> None:
        self.command("restart")

    def stop_and_start(self) -> None:
        self.command("stop")
        assert not self._containers(), f"{self.name} has not stopped"
        self.command("start")

    def kill(self) -> None:
        """Kill all its programs at once, as the kernel does when memory runs out."""
        pids = {one: self._cluster.inspect(one)["State"]["Pid"] for one in self._containers()}
        for container, pid in pids.items():
            self._cluster.lab.enter(container.host, "kill", "-KILL", str(pid))

    def change_variable(self, release: int = 2) -> None:
        services = {name: {"environment": {"RELEASE": str(release)}} for name in self._services}
        (self._directory / "compose.override.yaml").write_text(json.dumps({"services": services}))
        self.up()

    def remove(self) -> None:
        self.command("down")

    def logs(self, lines: int) -> str:
        """Return the last lines of each container, or the reason why there are none."""
        command = (self._program, "logs", "--tail", str(lines))
        return self._machine.run(self._directory, *command).stdout

    def http(self, host: int, port: int, path: str) -> str:
        """Return what a published port answers to another host."""
        return self._cluster.http(host, port, path)

    def run(self, service: str, /, *command: str) -> str:
        """Run a command in the container of a service, and return what it prints."""
        container = next((one for one in self._containers() if one.service == service), None)
        if container is None:
            raise LabError(f"{service} does not run")
        inside = ("docker", "exec", container.id, *command)
        return self._cluster.lab.enter(container.host, *inside, timeout_s=_CLIENT_LIMIT_S).stdout

    def starts(self) -> set[str]:
        """Return the times at which its running containers have started."""
        return {self._cluster.inspect(one)["State"]["StartedAt"] for one in self._containers()}

    def wait_healthy(self, former_starts: set[str]) -> None:
        """Wait until each service has a healthy container, with none of these `starts`."""

        def is_healthy() -> bool:
            containers = self._containers()
            if sorted(one.service for one in containers) != self._services:
                return False
            return all(map(self._is_healthy, containers)) and not self.starts() & former_starts

        wait_for(f"{self.name} to be healthy", is_healthy, limit_s=READY_LIMIT_S, pause_s=PAUSE_S)

    def _is_healthy(self, container: Container) -> bool:
        if self.is_stack:
            tasks = self._cluster.running_tasks(f"{self.name}_{container.service}")
            return container.task in [task.id for task in tasks]
        return bool(self._cluster.inspect(container)["State"]["Health"]["Status"] == "healthy")

    def _containers(self) -> list[Container]:
        return self._machine.containers(self.name)


class Installation(Project):
    """The project of an application, with the client that stores words in it."""

    def __init__(self, application: Application, machine: Machine) -> None:
        super().__init__(application.name, machine)
        self.application = application
        self.client = Client(application, self.name, self.run)
