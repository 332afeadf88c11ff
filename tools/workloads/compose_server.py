"""Servers on which the real Docker Compose runs projects, and a laptop that reaches them by SSH.

The servers have systemd, sshd and a Docker Engine, but no Stackyard. Only h1 has images and
projects, and the laptop has neither an engine nor a project's files. The tests, the benchmark and
the soak test of `stack migrate` share this module.
"""

import json
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tools.lab.docker_release import releases
from tools.lab.engine import call, image_archive
from tools.lab.host import environment, in_parallel
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.seccomp import short_profile
from tools.lab.ssh_hosts import SshHosts
from tools.support.packages import release_archive

Json = dict[str, Any]

OLD_SERVER = 1
LOGIN = f"root@h{OLD_SERVER}"
STACK = str(Path(sys.executable).with_name("stack"))
COMPOSE_PROJECT = "com.docker.compose.project"
COMPOSE_SERVICE = "com.docker.compose.service"
STACK_NAME = "com.docker.stack.namespace"
STACK_SERVICE = "com.docker.swarm.service.name"


class Servers:
    """The servers, and the user at the laptop."""

    def __init__(self, lab: Lab, count: int, engine: str | None) -> None:
        self.indexes = range(1, count + 1)
        self.hosts = SshHosts(lab, with_engine=self.indexes)
        self.addresses = [lab.host(index).address for index in self.indexes]
        plugins = tool("compose").resolve() / "cli-plugins"
        release = releases(engine)[0]
        self.hosts.up(count)
        self.package = ("--package", shutil.copy(release_archive(), self.hosts.home))
        for index in self.indexes:
            if profile := short_profile(self.hosts.path_in(index, "/etc")):
                options = f"DOCKER_OPTS=--seccomp-profile=/etc/{profile.name}\n"
                self.hosts.path_in(index, "/etc/default/docker").write_text(options)
        in_parallel(
            lambda host: self.hosts.start_engine(host.index, release), map(lab.host, self.indexes)
        )
        self.run(f"mkdir -p /usr/local/lib/docker; ln -s {plugins} /usr/local/lib/docker/")

    def run(self, script: str, host: int = OLD_SERVER) -> str:
        """Run a script on a server as root, and return its output."""
        return self.hosts.run(host, script)

    def engine(self, method: str, path: str, body: object = None, host: int = OLD_SERVER) -> Any:
        """Call a server's Docker Engine."""
        return call(self.hosts.path_in(host, "/run/docker.sock"), method, path, body, timeout_s=300)

    def load_images(self, name: str, host: int = OLD_SERVER) -> None:
        """Give a server a set of images of scripts/build-test-image."""
        with image_archive(name).open("rb") as archive:
            self.engine("POST", "/images/load?quiet=1", archive, host)

    def import_image(self, name: str, archive: bytes, command: list[str]) -> None:
        """Give the old server an image with the files of an archive."""
        self.hosts.path_in(OLD_SERVER, "/root/image.tar").write_bytes(archive)
        change = shlex.quote(f"CMD {json.dumps(command)}")
        self.run(f"docker import --change {change} /root/image.tar {name}; rm /root/image.tar")

    def stack(self, *arguments: str, code: int | None = 0) -> str:
        """Run `stack` on the laptop, and return both of its streams."""
        with self.started(*arguments) as command:
            said, _ = command.communicate()
        assert code in {None, command.returncode}, f"exit code {command.returncode}:\n{said}"
        assert "Traceback" not in said, said
        return said

    def type(self, line: str, code: int = 0) -> str:
        """Type a printed line into the laptop's shell, and return both of its streams.

        A command that installs Stackyard gets the package, which it would otherwise build.
        """
        if line.startswith(("stack migrate ", "stack node add ")):
            line += f" {shlex.join(self.package)}"
        done = self.hosts.on_laptop("sh", "-c", f"PATH=$PATH:{Path(STACK).parent}; {line} 2>&1")
        print(f"$ {line}\n{done.stdout}")
        assert done.returncode == code, f"exit code {done.returncode}:\n{done.stdout}"
        return done.stdout

    def started(self, *arguments: str) -> subprocess.Popen[str]:
        """Start `stack` on the laptop, in a process group of its own."""
        return subprocess.Popen(
            self.hosts.argv_on_laptop(STACK, *arguments), cwd=self.hosts.home, env=environment(),
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            start_new_session=True,
        )  # fmt: skip


class ComposeProject:
    """A project in a directory of the old server."""

    def __init__(self, servers: Servers, name: str, directory: str = "") -> None:
        self.servers = servers
        self.name = name
        self.directory = directory or f"/srv/{name}"

    @property
    def files(self) -> Path:
        """Where this machine finds the directory."""
        return self.servers.hosts.path_in(OLD_SERVER, self.directory)

    def write(self, files: Mapping[str, str]) -> None:
        self.files.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (self.files / name).parent.mkdir(exist_ok=True)
            (self.files / name).write_text(text)

    def run(self, script: str) -> str:
        """Run a script in the project's directory. The lab's Compose has no BuildKit."""
        directory = shlex.quote(self.directory)
        return self.servers.run(f"cd {directory}; export DOCKER_BUILDKIT=0\n{script}")

    def migration(self, *options: str) -> tuple[str, ...]:
        """The arguments of `stack` that migrate the project."""
        return ("migrate", LOGIN, self.name, *self.servers.package, *options)

    def migrate(self, *options: str, code: int | None = 0) -> str:
        return self.servers.stack(*self.migration(*options), code=code)

    def old_containers(self) -> dict[str, Json]:
        """Compose's containers by their names, whether they run or not."""
        listed = self.servers.engine("GET", "/containers/json?all=1")
        own = (one for one in listed if one["Labels"].get(COMPOSE_PROJECT) == self.name)
        shown = (self._inspect(one, OLD_SERVER) for one in own if STACK_NAME not in one["Labels"])
        return {one["Name"].removeprefix("/"): one for one in shown}

    def running_under_compose(self) -> set[str]:
        """The services of which Compose has a running container."""
        running = (one for one in self.old_containers().values() if one["State"]["Running"])
        return {one["Config"]["Labels"][COMPOSE_SERVICE] for one in running}

    def tasks(self) -> Iterator[tuple[str, int, Json]]:
        """The service, the server and the container of each running task of the stack."""
        for host in self.servers.indexes:
            for one in self.servers.engine("GET", "/containers/json", host=host):
                if one["Labels"].get(STACK_NAME) == self.name:
                    service = one["Labels"][STACK_SERVICE].removeprefix(f"{self.name}_")
                    yield service, host, self._inspect(one, host)

    def running_in_cluster(self) -> set[str]:
        """The services of which the stack has a running container."""
        return {service for service, _, _ in self.tasks()}

    def _inspect(self, listed: Json, host: int) -> Json:
        return self.servers.engine("GET", f"/containers/{listed['Id']}/json", host=host)


def printed_steps(said: str) -> list[str]:
    """The commands that `stack migrate` has printed as the steps to production."""
    _, *lines = said.rpartition("Steps to production")[2].splitlines()
    return [line for line in lines if not line.startswith("#")]


@contextmanager
def compose_servers(name: str, count: int, engine: str | None = None) -> Iterator[Servers]:
    """Bring servers up in a lab of this name; the default engine is $STACKYARD_LAB_ENGINE."""
    with Lab(name, subnet="10.95.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        yield Servers(lab, count, engine)
