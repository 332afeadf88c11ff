"""The machines from which people deploy a project's directory: a laptop, a pipeline, a manager.

The hosts of a lab see the files of the real machine. So a `Machine` has a directory for its projects
that is covered on all hosts but its own. It runs the installed `stack` in the project's directory.
"""

import io
import json
import subprocess
import tarfile
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import quote, urlencode

from tools.lab.cluster import COMMAND_LIMIT_S, HOSTS, MANAGER, WORKERS, Cluster, Container, wait_for
from tools.lab.host import NETNS, environment, running
from tools.support.small_image import busybox_archive
from tools.workloads.tcp_manager import PORT, accepting_tokens

BUILDER = (
    2  # lends its engine to a machine that is no node, and its network, as the engine pushes to it
)
NO_BINDS = ("--forbid", "host-binds")
STAND_IN = "stackyard/stand-in"
_IMAGE_FILES = (
    "etc/nginx/conf.d/default.conf",
    "usr/share/nginx/html/index.html",
    "app/node_modules/left-pad",
)
IDLE = ["/bin/sh", "-c", "trap 'exit 0' TERM INT; sleep 100000 & wait"]


@dataclass
class Machine:
    """Deploys with `stack`.

    Attributes:
        directory: for its projects.
        prefix: runs a command on it.
        variables: lead `stack` to the cluster and to an engine for builds.
        may_bind: it is a node, on which tasks may mount its directories.
        deploys_twice: checks end with a second deployment, which must change nothing.
    """

    cluster: Cluster
    directory: Path
    prefix: Sequence[str]
    variables: Mapping[str, str]
    may_bind: bool = False
    deploys_twice: bool = False
    tags: list[str] = field(default_factory=list)

    is_stackyard = True
    nodes = HOSTS

    def run(self, directory: Path, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a directory; `stdout` has both of its streams."""
        return subprocess.run(
            [*self.prefix, "sh", "-c", 'cd "$0" && exec "$@"', str(directory), *command],
            env={**environment(), "DOCKER_CONFIG": self.cluster.docker_config, **self.variables},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            timeout=COMMAND_LIMIT_S, check=False,
        )  # fmt: skip

    def deploy(self, directory: Path, *options: str, is_refused: bool = False) -> str:
        """Deploy the project of a directory, and return what was printed."""
        done = self.run(directory, "stack", "deploy", "--stable", "0", *options)
        assert bool(done.returncode) == is_refused, f"exit code {done.returncode}: {done.stdout}"
        assert "Traceback" not in done.stdout, done.stdout
        return done.stdout

    def recreate(self, directory: Path, name: str, service: str) -> None:
        self.cluster.stack("service", "update", "--force", f"{name}_{service}")

    def run_once(self, directory: Path, service: str) -> None:
        done = self.run(directory, self.variables.get("COMPOSE", "stack"), "run", "--rm", service)
        assert done.returncode == 0, done.stdout

    def remove(self, directory: Path, name: str) -> None:
        self.cluster.stack("rm", name, code=None)

    def containers(self, name: str) -> list[Container]:
        """The running containers of a project, with the names that the file has for services."""
        found = (one for one in self.cluster.containers() if one.service.startswith(f"{name}_"))
        return [replace(one, service=one.service.removeprefix(f"{name}_")) for one in found]

    def objects(self, name: str) -> list[str]:
        """The names of all that the cluster has of a project."""
        listed = [one for kind in ("services", "secrets") for one in self.cluster.api("GET", f"/{kind}")]  # fmt: skip
        listed += self.cluster.api("GET", "/networks")
        for host in HOSTS:
            listed += self.cluster.lab.engine(host, "GET", "/volumes")["Volumes"] or ()
        names = (one.get("Spec", one)["Name"] for one in listed)
        return [one for one in names if one.startswith(f"{name}_")]

    def provide_images(self, names: Collection[str]) -> None:
        """Give all engines busybox under these names, as if they had pulled them."""
        with tempfile.NamedTemporaryFile() as file:
            file.write(stand_in_archive())
            file.flush()
            settings = {"fromSrc": "-", "repo": STAND_IN, "changes": f"CMD {json.dumps(IDLE)}"}
            for host in HOSTS:
                with Path(file.name).open("rb") as content:
                    path = f"/images/create?{urlencode(settings)}"
                    self.cluster.lab.engine(host, "POST", path, content)
        self.tags.append(STAND_IN)
        for name in names:
            self.tag(STAND_IN, name)

    def tag(self, image: str, name: str) -> None:
        """Give an image another name on all hosts, as long as this machine exists."""
        repository, _, tag = name.partition(":")
        for host in HOSTS:
            self.cluster.lab.engine(
                host, "POST", f"/images/{image}/tag?repo={repository}&tag={tag}"
            )
        self.tags.append(name)


class ComposeHost(Machine):
    """Deploys with Docker Compose, whose program is in the variable COMPOSE, on its own engine."""

    is_stackyard = False
    nodes = (MANAGER,)

    def deploy(self, directory: Path, *options: str, is_refused: bool = False) -> str:
        done = self.run(directory, self.variables["COMPOSE"], "up", "-d", *options)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def recreate(self, directory: Path, name: str, service: str) -> None:
        self.deploy(directory, "--force-recreate", service)

    def remove(self, directory: Path, name: str) -> None:
        self.run(directory, self.variables["COMPOSE"], "down")

    def containers(self, name: str) -> list[Container]:
        filters = quote(json.dumps({"label": [f"com.docker.compose.project={name}"]}))
        return [
            Container(
                MANAGER, one["Id"], one["Labels"]["com.docker.compose.service"], "", "running"
            )
            for one in self.cluster.lab.engine(MANAGER, "GET", f"/containers/json?{filters=!s}")
        ]


def stand_in_archive() -> bytes:
    """The files of the image that stands in for all images of the projects."""
    archive = io.BytesIO(busybox_archive())
    with tarfile.open(fileobj=archive, mode="a") as tar:
        for name in _IMAGE_FILES:
            tar.addfile(tarfile.TarInfo(name), io.BytesIO())
    return archive.getvalue()


@contextmanager
def laptop(cluster: Cluster) -> Iterator[Machine]:
    """A machine that is no node, and has the manager's socket as if `ssh` forwarded it."""
    lab = cluster.lab
    variables = {
        "DOCKER_HOST": f"unix://{lab.host(MANAGER).stackd_socket}",
        "STACK_BUILD_HOST": f"unix://{lab.host(BUILDER).engine_socket}",
    }
    prefix = ("nsenter", f"--net={NETNS / lab.host(BUILDER).label}", "--")
    with _machine(cluster, HOSTS, prefix, variables) as machine:
        yield machine


@contextmanager
def manager(cluster: Cluster, index: int = MANAGER) -> Iterator[Machine]:
    """A manager, whose directory the other hosts lack."""
    host = cluster.lab.host(index)
    others = [one for one in HOSTS if one != index]
    variables = {
        "DOCKER_HOST": f"unix://{host.stackd_socket}",
        "STACK_BUILD_HOST": f"unix://{host.engine_socket}",
    }
    with _machine(cluster, others, cluster.lab.argv_in(index), variables) as machine:
        machine.may_bind = True
        yield machine


@contextmanager
def pipeline(
    cluster: Cluster, stacks: Collection[str], *, may_run: bool = False
) -> Iterator[Machine]:
    """A machine with a deploy token without `host-binds`; all nodes forbid those too.

    With `may_run` the token allows `stack run`.
    """
    with ExitStack() as stack:
        for host in WORKERS:
            stack.callback(_restart, cluster, host)
            _restart(cluster, host, *NO_BINDS)
        certificates = stack.enter_context(accepting_tokens(cluster, *NO_BINDS))
        allowed = [word for name in stacks for word in ("--stack", name)]
        if may_run:
            allowed += ["--allow", "exec"]
        token = cluster.stack("token", "create", "projects", *allowed, "--expires", "1d").stdout
        machine = stack.enter_context(laptop(cluster))
        machine.variables = {
            **machine.variables,
            "DOCKER_HOST": f"tcp://{cluster.address(MANAGER)}:{PORT}",
            "DOCKER_TLS_VERIFY": "1",
            "DOCKER_CERT_PATH": str(certificates),
            "STACK_TOKEN": token.strip(),
        }
        yield machine


@contextmanager
def compose_host(cluster: Cluster, program: Path) -> Iterator[Machine]:
    """The manager's host as it was before it had a cluster."""
    engine = f"unix://{cluster.lab.host(MANAGER).engine_socket}"
    variables = {"DOCKER_HOST": engine, "COMPOSE": str(program), "DOCKER_BUILDKIT": "0"}
    with manager(cluster) as one:
        yield ComposeHost(cluster, one.directory, one.prefix, variables, True, tags=one.tags)


def _restart(cluster: Cluster, host: int, *options: str) -> None:
    cluster.lab.kill_stackd(host)
    cluster.lab.start_stackd(host, *options)
    wait_for(f"h{host} to join", lambda: cluster.swarm_state(host)["LocalNodeState"] == "active")


@contextmanager
def _machine(
    cluster: Cluster, others: Sequence[int], prefix: Sequence[str], variables: Mapping[str, str]
) -> Iterator[Machine]:
    lab = cluster.lab
    with tempfile.TemporaryDirectory(prefix="sy-projects-") as directory, ExitStack() as stack:
        for host in others:
            lab.enter(host, "mount", "-t", "tmpfs", "-o", "ro", "tmpfs", directory)
            stack.callback(_uncover, cluster, host, directory)
        machine = Machine(cluster, Path(directory), prefix, variables)
        try:
            yield machine
        finally:
            for host in HOSTS if machine.tags else ():
                lab.enter(host, "docker", "rmi", "--force", *machine.tags, check=False)


def _uncover(cluster: Cluster, host: int, directory: str) -> None:
    if running(cluster.lab.host(host), "init"):
        cluster.lab.enter(host, "umount", directory, check=False)
