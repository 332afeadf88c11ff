"""A cluster on a lab's hosts, used through its commands, its API and its engines."""

import contextlib
import http.client
import json
import os
import subprocess
import tempfile
import time
import urllib.error
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import quote

from cluster.model.networks.encryption import encrypts_all
from tools.lab.engine import image_archive, swarm_role
from tools.lab.host import ROOT, LabError, environment, in_parallel, run, running
from tools.lab.lab import Lab
from tools.lab.warm_commands import WarmCommands
from tools.lab.warm_start import WarmStarts

LIMIT_S = 180.0
"""How long anything may take. Generous: what it took is measured, and not judged here."""

COMMAND_LIMIT_S = 3 * LIMIT_S

PAUSE_S = 0.1
PAUSE_SHARE = 0.1
MOST_PAUSE_S = 0.5
"""Between two looks, so that looking does not take the hosts' time: the longer something takes, the
less often it is looked at. So what is measured is right to a tenth."""

MOST_PAUSE_AFTER_SLOW_LOOK_S = 1.0

OF_THE_MACHINE = (("warning", "disk"), ("note", "reboot"), ("note", "encryption"))
"""Severity and check of the doctor's findings that are due to a lab, or the machine under it."""

MANAGER = 1
WORKERS = (2, 3)
HOSTS = (MANAGER, *WORKERS)


_ASK = """
import sys, urllib.request as u
url, *body = sys.argv[1:]
request = u.Request(url, body[0].encode() if body else None, {"Content-Type": "application/json"})
print(u.urlopen(request, timeout=3).read().decode(), end="")
"""


@dataclass(frozen=True)
class Container:
    """A task's container as one engine lists it."""

    host: int
    id: str
    service: str
    task: str
    state: str  # "running", "exited", …


@dataclass(frozen=True)
class Task:
    """A task as the API gives it, reduced to what tests look at."""

    id: str
    slot: int
    node: str  # host name, "" while it has none
    desired: str
    state: str
    error: str
    container: str
    exit_code: int


def wait_for[Found](
    what: str, look: Callable[[], Found], *, limit_s: float = LIMIT_S, pause_s: float = PAUSE_S
) -> Found:
    """Look until the answer is true, and return it.

    Missing responses and refusals count as "not yet"; the last of them is part of the failure.

    Raises:
        AssertionError: it did not become so.
    """
    began = time.monotonic()
    deadline = began + limit_s
    seen: object = None
    while True:
        looked = time.monotonic()
        try:
            found = look()
        except (OSError, LabError, http.client.HTTPException) as error:
            seen = error
            if isinstance(error, urllib.error.HTTPError):  # it holds its response open
                error.close()
        else:
            if found:
                return found
            seen = found
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {limit_s:.0f} s for {what}; last seen: {seen!r}")
        waited_s = time.monotonic() - began
        # A look that starts programs is slow and costly; it gets at most half of the time.
        look_s = min(time.monotonic() - looked, MOST_PAUSE_AFTER_SLOW_LOOK_S)
        least_s = max(pause_s, look_s) if pause_s >= PAUSE_S else pause_s
        time.sleep(max(least_s, min(waited_s * PAUSE_SHARE, MOST_PAUSE_S)))


class Cluster:
    """One manager, h1, and two workers.

    Attributes:
        lab: where the hosts are.
        hosts: their indexes.
        asked: the host that is asked unless another is named.
        warm_commands: runs `stack` for all clusters of a test run; benchmarks start the program.
    """

    warm_commands: ClassVar[WarmCommands | None] = None

    def __init__(self, lab: Lab, directory: Path, hosts: Sequence[int] = HOSTS) -> None:
        """Take a lab, whether it is up or not.

        Args:
            lab: where the hosts are.
            directory: where compose files and the docker client's settings may be written.
            hosts: indexes of the hosts.
        """
        self.lab = lab
        self.hosts = tuple(hosts)
        self.asked = MANAGER
        self._directory = directory

    # ---- the state every test begins in

    def restore(self) -> None:
        """Power, cables, engines, membership and nodes as at the beginning; no service, no container."""
        in_parallel(lambda host: self._revive(host.index), [self.lab.host(i) for i in HOSTS])
        if self.swarm_state(MANAGER)["LocalNodeState"] != "active":
            self.lab.init_cluster(MANAGER)
        found = wait_for("the manager to lead", lambda: self.api("GET", "/swarm"))
        if encrypts_all(found["Spec"].get("Labels") or {}):  # a test has formed it as users do
            self.stack("cluster", "leave", "--force")
            self.lab.init_cluster(MANAGER)
        self._remove_plain_containers()
        self.remove_services()
        for host in WORKERS:
            self._readmit(host)
        wait_for("all nodes to be ready", lambda: len(self._ready_ids()) == len(HOSTS))
        self._reset_nodes()
        wait_for("all tasks' containers to be gone", lambda: not self.containers(all_states=True))
        for host in HOSTS:
            for found in self.lab.engine(host, "GET", "/containers/json?all=1"):
                self.lab.engine(host, "DELETE", f"/containers/{found['Id']}?force=1&v=1")

    def _remove_plain_containers(self) -> None:
        """Remove containers that belong to no task, as they keep networks in use."""
        for host in HOSTS:
            for found in self.lab.engine(host, "GET", "/containers/json?all=1"):
                if "com.docker.swarm.task.id" not in found["Labels"]:
                    self.lab.engine(host, "DELETE", f"/containers/{found['Id']}?force=1&v=1")

    def _revive(self, host: int) -> None:
        self.lab.poweron(host)
        self.lab.link(host, "up")
        self.lab.start_stackd(host)
        wait_for(
            f"h{host} to know its place",
            lambda: swarm_role(self.lab.host(host).stackd_socket) != "pending",
        )

    def _readmit(self, host: int) -> None:
        """Make a host a worker of the manager's cluster, wherever it has been meanwhile."""
        state = self.swarm_state(host)
        known = {node["ID"] for node in self.api("GET", "/nodes")}
        if state["LocalNodeState"] == "active" and state["NodeID"] not in known:
            self.stack("cluster", "leave", "--force", host=host)
            state = self.swarm_state(host)
        if state["LocalNodeState"] == "inactive":
            self.join(host)

    def _ready_ids(self) -> list[str]:
        nodes = self.api("GET", "/nodes")
        return [node["ID"] for node in nodes if node["Status"]["State"] == "ready"]

    def _reset_nodes(self) -> None:
        ready = self._ready_ids()
        for node in self.api("GET", "/nodes"):
            if node["ID"] not in ready:
                self.api("DELETE", f"/nodes/{node['ID']}?force=1")
            elif node["Spec"].get("Labels") or node["Spec"]["Availability"] != "active":
                spec = {**node["Spec"], "Labels": {}, "Availability": "active"}
                version = node["Version"]["Index"]
                self.api("POST", f"/nodes/{node['ID']}/update?version={version}", spec)

    def remove_services(self) -> None:
        """Remove all services and the cluster's networks, secrets and configs."""
        for stack in self.api("GET", "/stacks"):  # whoever was killed may still hold one
            self.api("DELETE", f"/stacks/{stack['Name']}/lease?force=true")
        for service in self.api("GET", "/services"):
            self.api("DELETE", f"/services/{service['ID']}")
        for network in self.api("GET", "/networks"):
            if network["Scope"] == "swarm" and network["Name"] != "ingress":
                wait_for(f"network {network['Name']} to go", partial(self._without, network))
        for kind in ("secrets", "configs"):
            for one in self.api("GET", f"/{kind}"):
                self.api("DELETE", f"/{kind}/{one['ID']}")

    def remove_data(self) -> None:
        """Remove all volumes and their backups, and the networks that Compose has left.

        The cluster comes first. It would go on listing a volume that only an engine has removed.
        """
        self._forget_removed_stacks()
        listed = self.api("GET", "/stackyard/volumes")
        removals = [f"{one['Name']}/copies" for one in listed.get("Copies") or ()]
        removals += [f"{one['Name']}?node={one['NodeID']}" for one in listed["Volumes"]]
        for removal in removals:
            with contextlib.suppress(LabError):  # nodes remove some of these by themselves
                self.api("DELETE", f"/stackyard/volumes/{removal}")
        of_compose = quote(json.dumps({"label": ["com.docker.compose.project"]}))
        for host in self.hosts:
            self.lab.engine(host, "POST", f"/networks/prune?filters={of_compose}")
            wait_for(f"the volumes of h{host} to go", partial(self._without_volumes, host))

    def _forget_removed_stacks(self) -> None:
        """Keep the guard from comparing a test's stack with an earlier test's of the same name.

        A stack without revisions that is removed takes the place of the archived one.
        """
        names = {entry["Stack"] for entry in self.api("GET", "/stackyard/audit?limit=300")}
        for name in sorted(filter(None, names)):
            with contextlib.suppress(LabError):  # it has no revisions
                if self.api("GET", f"/stacks/{name}/revisions"):
                    spec = {
                        "Labels": {"com.docker.stack.namespace": name},
                        "TaskTemplate": {"ContainerSpec": {"Image": "none"}},
                        "Mode": {"Replicated": {"Replicas": 0}},
                    }
                    created = self.api("POST", "/services/create", spec)
                    self.api("DELETE", f"/services/{created['ID']}")

    def _without_volumes(self, host: int) -> bool:
        for volume in self.lab.engine(host, "GET", "/volumes")["Volumes"] or ():
            data = self.lab.path_in(host, volume["Mountpoint"] or "/none")
            if data.is_symlink():  # the engine removes no volume that has taken over a directory
                data.unlink()
            self.lab.engine(host, "DELETE", f"/volumes/{volume['Name']}")
        return True

    def _without(self, network: Mapping[str, Any]) -> bool:
        self.api("DELETE", f"/networks/{network['Id']}")
        return True

    # ---- hosts

    def load_images(self, name: str) -> None:
        """Load a set of images (see scripts/build-test-image) into all engines that lack it."""
        archive = image_archive(name)
        in_parallel(
            lambda host: self.lab.load_images(host.index, archive),
            [self.lab.host(index) for index in self.hosts],
        )

    def address(self, host: int) -> str:
        """The host's address in the lab."""
        return self.lab.host(host).address

    def swarm_state(self, host: int) -> dict[str, Any]:
        """The part "Swarm" of a host's info: LocalNodeState, NodeID and so on."""
        swarm: dict[str, Any] = self.lab.stackd(host, "GET", "/info")["Swarm"]
        return swarm

    def token(self, role: str = "worker", host: int = MANAGER) -> str:
        """A join token of the cluster that a host manages."""
        return self.stack("cluster", "token", role, "-q", host=host).stdout.strip()

    def join(self, host: int) -> None:
        """Let a host join as a worker."""
        manager = f"{self.address(MANAGER)}:2377"
        self.stack("cluster", "join", "--token", self.token(), manager, host=host)

    def node(self, host: int) -> dict[str, Any]:
        """A host's node as the manager's API gives it."""
        nodes: list[dict[str, Any]] = self.api("GET", "/nodes")
        mine = [n for n in nodes if n["Description"].get("Hostname") == f"h{host}"]
        assert len(mine) == 1, f"h{host}: {len(mine)} nodes"
        return mine[0]

    def wait_for_node(self, host: int, state: str) -> None:
        """Wait until the manager holds a host for "ready" or "down"."""
        wait_for(f"h{host} to be {state}", lambda: self.node(host)["Status"]["State"] == state)

    def http(self, host: int, port: int, path: str = "/", body: str | None = None) -> str:
        """What a host's port answers, asked from another host; with a body it is a POST.

        Raises:
            LabError: no response, or an error.
        """
        asking = next(i for i in HOSTS if i != host)
        url = f"http://{self.address(host)}:{port}{path}"
        arguments = [url] if body is None else [url, body]
        return self.lab.enter(asking, "python3", "-c", _ASK, *arguments).stdout

    # ---- commands and the API

    @property
    def docker_config(self) -> str:
        """The directory in which the docker client keeps its settings and logins."""
        return str(self._directory)

    def stack(
        self,
        *arguments: str,
        host: int | None = None,
        code: int | None = 0,
        env: Mapping[str, str] | None = None,
    ) -> subprocess.CompletedProcess[str]:
        """Run `stack` against a host's stackd and check its exit code, unless that is None."""
        program = str(ROOT / ".venv/bin/stack")
        target = f"unix://{self.lab.host(host or self.asked).stackd_socket}"
        command = [program, "-H", target, *map(os.fspath, arguments)]
        warm = self.warm_commands
        if warm and warm.can_run(command, {**environment(), **(env or {})}):
            return _checked(warm.run(command, COMMAND_LIMIT_S), code)
        return self._run(command, code, env or {})

    def docker(
        self, *arguments: str, host: int | None = None, code: int | None = 0, stdin: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Run the stock `docker` against a host's stackd and check its exit code."""
        target = f"unix://{self.lab.host(host or self.asked).stackd_socket}"
        env = {"DOCKER_CONFIG": self.docker_config, "DOCKER_CLI_HINTS": "false"}
        return self._run(["docker", "-H", target, *arguments], code, env, stdin)

    def _run(
        self, command: list[str], code: int | None, env: Mapping[str, str], stdin: str = ""
    ) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            text=True,
            cwd=ROOT,
            env={**environment(), **env},
            timeout=COMMAND_LIMIT_S,
            check=False,
        )
        return _checked(done, code)

    def rows(self, *arguments: str, host: int | None = None) -> list[dict[str, Any]]:
        """What a listing of `stack` prints with --format json."""
        listed: list[dict[str, Any]] = json.loads(
            self.stack(*arguments, "--format", "json", host=host).stdout
        )
        return listed

    def findings(self, *options: str, code: int | None = 0) -> list[dict[str, Any]]:
        """The doctor's findings, without those about the disk and the kernels of this machine."""
        found = json.loads(self.stack("cluster", "doctor", "--json", *options, code=code).stdout)
        return [one for one in found if (one["Severity"], one["Check"]) not in OF_THE_MACHINE]

    def problems(self, *, code: int = 0) -> list[dict[str, Any]]:
        """The doctor's findings, without notes and the warning that the lab has one manager."""
        found = self.findings(code=code)
        return [one for one in found if one["Check"] != "quorum" and one["Severity"] != "note"]

    def api(self, method: str, path: str, body: object = None, *, host: int | None = None) -> Any:
        """Call a host's stackd."""
        return self.lab.stackd(host or self.asked, method, path, body)

    def metric(self, name: str, label: str) -> list[float]:
        """The values of the manager's series of that name which have this value in a label."""
        socket = str(self.lab.host(self.asked).stackd_socket)
        page = self.lab.enter(self.asked, "curl", "-s", "--unix-socket", socket, "http://d/metrics")
        lines = (line for line in page.stdout.splitlines() if line.startswith(f"{name}{{"))
        return [float(line.rpartition(" ")[2]) for line in lines if f'"{label}"' in line]

    def compose_file(self, content: Mapping[str, Any] | str) -> str:
        """Write a compose file and return its path; a mapping is written as JSON, which is YAML."""
        text = content if isinstance(content, str) else json.dumps(content, indent=1)
        handle, path = tempfile.mkstemp(suffix=".yml", dir=self._directory)
        with os.fdopen(handle, "w") as file:
            file.write(text)
        return path

    def deploy(
        self,
        name: str,
        services: Mapping[str, Any],
        *options: str,
        code: int | None = 0,
    ) -> subprocess.CompletedProcess[str]:
        """Run `stack deploy` with these services in a compose file.

        It does not watch them for a second when they run, unless an option says so.
        """
        file = self.compose_file({"services": services})
        here = ("--stable", "0", "--resolve-image", "never")  # the lab has no registry
        return self.stack("deploy", "-c", file, *here, *options, name, code=code)

    # ---- what there is

    def service(self, name: str) -> dict[str, Any]:
        """A service as the API gives it."""
        found: dict[str, Any] = self.api("GET", f"/services/{quote(name)}")
        return found

    def service_names(self) -> set[str]:
        """The names of all services."""
        return {service["Spec"]["Name"] for service in self.api("GET", "/services")}

    def tasks(self, service: str) -> list[Task]:
        """All tasks of a service, the ended ones too, oldest first."""
        nodes = {n["ID"]: n["Description"].get("Hostname", "") for n in self.api("GET", "/nodes")}
        filters = quote(json.dumps({"service": {service: True}}))
        listed = self.api("GET", f"/tasks?filters={filters}")
        return [
            Task(
                id=task["ID"],
                slot=task.get("Slot", 0),
                node=nodes.get(task.get("NodeID", ""), ""),
                desired=task["DesiredState"],
                state=task["Status"]["State"],
                error=task["Status"].get("Err", ""),
                container=task["Status"].get("ContainerStatus", {}).get("ContainerID", ""),
                exit_code=task["Status"].get("ContainerStatus", {}).get("ExitCode", 0),
            )
            for task in sorted(listed, key=lambda task: str(task["CreatedAt"]))
        ]

    def running_tasks(self, service: str) -> list[Task]:
        """Tasks that run and shall run, as far as the manager knows."""
        return [t for t in self.tasks(service) if t.state == t.desired == "running"]

    def containers(self, service: str = "", *, all_states: bool = False) -> list[Container]:
        """Containers of tasks on all engines that run, of one service or of all.

        Args:
            service: its name.
            all_states: also those that do not run.
        """
        label = "com.docker.swarm.service.name"
        wanted = f"{label}={service}" if service else label
        query = quote(json.dumps({"label": [wanted]}))
        return [
            Container(
                host=host,
                id=found["Id"],
                service=found["Labels"][label],
                task=found["Labels"]["com.docker.swarm.task.id"],
                state=found["State"],
            )
            for host in self.hosts
            if running(self.lab.host(host), "engine")
            for found in self.lab.engine(
                host, "GET", f"/containers/json?filters={query}&all={int(all_states)}"
            )
        ]

    def container_ids(self, service: str = "") -> set[str]:
        """IDs of the running containers of a service, or of all."""
        return {container.id for container in self.containers(service)}

    def inspect(self, container: Container) -> dict[str, Any]:
        """A container as its engine gives it."""
        found: dict[str, Any] = self.lab.engine(
            container.host, "GET", f"/containers/{container.id}/json"
        )
        return found

    def argv_in(self, container: Container, *command: str) -> list[str]:
        """The command line that runs a command in a container's namespaces.

        This takes a quarter of the CPU time of `docker exec`, which has tests of its own.
        """
        pid = str(self.inspect(container)["State"]["Pid"])
        inside = ("nsenter", "-t", pid, "-m", "-u", "-i", "-n", "-p", "--")
        return self.lab.argv_in(container.host, *inside, *command)

    def enter(self, container: Container, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a container's namespaces and catch what it prints.

        Raises:
            LabError: it ended with an error, or the container does not run.
        """
        return run(*self.argv_in(container, *command), env=environment())

    def wait_running(
        self,
        service: str,
        replicas: int,
        *,
        without: Collection[str] = (),
        limit_s: float = LIMIT_S,
    ) -> list[Container]:
        """Wait until exactly so many containers run, and they are the tasks the manager knows.

        Args:
            service: its name.
            replicas: the number of containers on all engines that run.
            without: IDs of containers that must not be among them.
            limit_s: how long that may take.

        Returns:
            The containers.
        """
        found: list[Container] = []

        def exactly() -> bool:
            nonlocal found
            tasks = self.running_tasks(service)
            if len(tasks) != replicas:
                return False  # engines need not be asked yet
            found = self.containers(service)
            agree = {c.task for c in found} == {t.id for t in tasks}
            fresh = not {c.id for c in found} & set(without)
            return len(found) == replicas and agree and fresh

        try:
            wait_for(f"{replicas} containers of {service}", exactly, limit_s=limit_s)
            return found
        except AssertionError as error:
            error.add_note(self.describe(service))
            raise

    def describe(self, service: str) -> str:
        """Tasks and containers of a service, for the message of a failed test."""
        lines: list[object] = []
        with contextlib.suppress(OSError, LabError):
            lines += self.tasks(service)
        with contextlib.suppress(OSError, LabError):
            lines += self.containers(service, all_states=True)
        return "\n".join(map(str, lines))

    # ---- over a while

    @contextlib.contextmanager
    def long_heartbeats(self) -> Iterator[None]:
        """Keep nodes from being marked down while their daemons start on a busy machine."""
        self.docker("swarm", "update", "--dispatcher-heartbeat", "30s")
        try:
            yield
        finally:
            self.docker("swarm", "update", "--dispatcher-heartbeat", "1s")

    @contextlib.contextmanager
    def unchanged(self, *services: str, written: bool = False) -> Iterator[None]:
        """Check that services, tasks and containers are the same before and after.

        Those that are `written`, as with a login, may have another version.
        """
        before = self._snapshot(services, written=written)
        yield
        assert self._snapshot(services, written=written) == before

    def _snapshot(self, services: Collection[str], *, written: bool) -> object:
        versioned = () if written else services
        return (
            sorted(self.service_names()),
            {name: self.service(name)["Version"]["Index"] for name in versioned},
            {name: sorted(t.id for t in self.tasks(name)) for name in services},
            sorted(self.container_ids()),
        )


def _checked(
    done: subprocess.CompletedProcess[str], code: int | None
) -> subprocess.CompletedProcess[str]:
    if code is not None:
        said = f"{' '.join(done.args)}\n{done.stdout}\n{done.stderr}"
        assert done.returncode == code, f"exit code {done.returncode}, not {code}: {said}"
    return done


def idle(**deploy: Any) -> dict[str, Any]:
    """A compose service that does nothing until it is stopped, restarted after a second."""
    policy = {"condition": "any", "delay": "1s"}
    return {"image": "stackyard/test:1", "deploy": {"restart_policy": policy, **deploy}}


def lean(**deploy: Any) -> dict[str, Any]:
    """As `idle`, in the network of its hosts.

    For tests in which networks do not matter: such a task takes less than half the CPU time.
    """
    return {**idle(**deploy), "network_mode": "host"}


@contextlib.contextmanager
def three_hosts(name: str, subnet: str, engine: str | None = None) -> Iterator[Cluster]:
    """Bring up a lab of three hosts with the images of tests, and a cluster of them.

    `engine` has the releases of Docker, as for `Lab`.
    """
    lab = Lab(name, subnet=subnet, engine=engine)
    with (
        WarmStarts() as starts,
        lab,
        tempfile.TemporaryDirectory(prefix="sy-e2e-") as directory,
    ):
        lab.warm_starts = starts
        lab.down()  # what a run that was killed has left
        lab.up(len(HOSTS), stackd=True)
        yield Cluster(lab, Path(directory))
