"""The hosts of `scripts/bench/wide`: a laptop, a cluster of two nodes, and a Docker Swarm of one.

A `Client` is a way from the laptop to one of the two. The Swarm's host is also the server of the
plain tools, and has the registry from which both take their image.
"""

import contextlib
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from tools.bench.compared_clusters import ready_nodes, until
from tools.lab.distant_hosts import Meter
from tools.lab.host import Host, LabError, Service, environment, running
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.support.certificates import TestAuthority
from tools.support.small_image import SMALL, import_small
from tools.support.ssh_server import ssh_server
from tools.workloads.registry import Registry

MANAGER = 1
WORKER = 2
SWARM = 3
LAPTOP = 4
ACCESSES = ("ssh", "token")
TLS_PORT = 2376
COMMAND_LIMIT_S = 900

# A process begins with its parent's peak of memory, so a small one has to start the command.
_TIMER = """
import os, sys, time
began_s = time.monotonic()
to_errors = [(os.POSIX_SPAWN_DUP2, 2, 1)]
child = os.posix_spawn("/bin/sh", ["sh", "-ec", sys.argv[1]], os.environ, file_actions=to_errors)
_, status, usage = os.wait4(child, 0)
print(time.monotonic() - began_s, usage.ru_maxrss)
sys.exit(os.waitstatus_to_exitcode(status))
"""


class Timing(NamedTuple):
    """How long a command has taken, and the resident memory of its largest process."""

    time_s: float
    peak_kib: int


@dataclass(frozen=True)
class Client:
    """What commands on the laptop need to reach a cluster.

    Attributes:
        variables: of their environment; SERVER is the host for `ssh` and `rsync`.
        servers: the hosts that work for them, the manager first.
        daemon: the manager's program that answers.
    """

    variables: Mapping[str, str]
    servers: tuple[int, ...]
    daemon: Service


@dataclass(frozen=True)
class Sample:
    """What one run of a command has cost."""

    time_s: float
    round_trips: float
    laptop_cpu_s: float
    servers_cpu_s: float
    client_mib: float
    daemon_mib: float
    traffic_kb: float


class Site:
    """The running hosts.

    Attributes:
        image: has a shell, and is in the registry.
        projects: the laptop's directory for projects, which the servers do not see.
        ours: the ways to Stackyard by their access, and "person" for a personal token.
        peers: the ways to the Swarm; a client certificate stands for the token.
    """

    def __init__(self, lab: Lab, registry: str) -> None:
        self.lab = lab
        self.registry = registry
        self.image = f"{registry}/shell:1"
        self.projects = lab.host(LAPTOP).directory / "projects"
        self.ours: dict[str, Client] = {}
        self.peers: dict[str, Client] = {}

    def argv(self, client: Client, directory: Path, *command: str) -> list[str]:
        """Return the command line that runs something in a directory of the laptop."""
        variables = [f"{name}={value}" for name, value in client.variables.items()]
        return self.lab.argv_in(LAPTOP, "env", f"--chdir={directory}", *variables, *command)

    def run(self, client: Client, directory: Path, script: str) -> str:
        """Run a script of sh on the laptop, and return its output.

        Raises:
            LabError: it failed.
        """
        return _finished(script, self.argv(client, directory, "sh", "-ec", script))

    def measure(self, meter: Meter, client: Client, directory: Path, script: str) -> Sample:
        """Run a script of sh on the laptop, and return what it has cost.

        Raises:
            LabError: it failed.
        """
        timed = (sys.executable, "-I", "-S", "-c", _TIMER, script)
        argv = self.argv(client, directory, *timed)

        def run() -> Timing:
            time_s, peak = _finished(script, argv).split()
            return Timing(float(time_s), int(peak))

        return self.cost_of(meter, client, run)

    def cost_of(self, meter: Meter, client: Client, act: Callable[[], Timing]) -> Sample:
        """Return what something that the laptop does has cost."""
        daemon = Path(f"/proc/{running(self.lab.host(client.servers[0]), client.daemon)}")
        (daemon / "clear_refs").write_text("5")  # forgets the peak of its memory
        laptop_s = self.lab.cpu_seconds(LAPTOP)
        servers_s = sum(map(self.lab.cpu_seconds, client.servers))
        meter.take()
        timing = act()
        traffic = meter.take()
        return Sample(
            time_s=timing.time_s,
            round_trips=traffic.round_trips,
            laptop_cpu_s=self.lab.cpu_seconds(LAPTOP) - laptop_s,
            servers_cpu_s=sum(map(self.lab.cpu_seconds, client.servers)) - servers_s,
            client_mib=timing.peak_kib / 1024,
            daemon_mib=peak_kib(daemon) / 1024,
            traffic_kb=(traffic.sent_bytes + traffic.received_bytes) / 1000,
        )


@contextlib.contextmanager
def running_site(lab: Lab) -> Iterator[Site]:
    """Bring the hosts up, form both clusters, and give the laptop its logins and tokens."""
    lab.swarm_pulls = True
    lab.up(LAPTOP, images=())
    registry = Registry(lab, SWARM, lab.host(SWARM).directory, is_public=True)
    site = Site(lab, registry.address)
    site.projects.mkdir()
    for server in (MANAGER, WORKER, SWARM):
        lab.enter(server, "mount", "-t", "tmpfs", "-o", "ro", "tmpfs", str(site.projects))
    with contextlib.ExitStack() as opened:
        opened.callback(registry.stop)
        registry.start()
        opened.enter_context(_swarm(site))
        import_small(lab, SWARM)
        lab.enter(SWARM, "docker", "tag", SMALL, site.image)
        lab.enter(SWARM, "docker", "push", site.image)
        opened.enter_context(_stackyard(site))
        yield site


def peak_kib(process: Path) -> int:
    """Return the peak of a process's resident memory, given its directory in /proc."""
    _, _, rest = (process / "status").read_text().partition("VmHWM:")
    return int(rest.split()[0])


@contextlib.contextmanager
def _stackyard(site: Site) -> Iterator[None]:
    lab = site.lab
    manager = lab.host(MANAGER)
    for node in (MANAGER, WORKER):
        lab.start_stackd(node)
    lab.init_cluster(MANAGER)
    join_token = lab.stackd(MANAGER, "GET", "/swarm")["JoinTokens"]["Worker"]
    join = {"RemoteAddrs": [f"{manager.address}:2377"], "JoinToken": join_token}
    lab.stackd(WORKER, "POST", "/swarm/join", join)
    until(lambda: ready_nodes(manager.stackd_socket) == 2, "both nodes are ready")

    def client(name: str, **variables: str) -> Client:
        return Client(_variables(site, manager, name) | variables, (MANAGER, WORKER), "stackd")

    # The login stays open however long the peer takes between two commands.
    with _logins(site, manager, manager.stackd_socket, "ControlPersist 1h"):
        admin = client("ssh")
        site.run(admin, site.projects, 'stack cluster use "$SERVER"')
        site.ours["ssh"] = admin
        creations = {
            "token": "stack token create pipeline --remote --stack 'wide*' --allow exec",
            "person": "stack team add alice",
        }
        for name, creation in creations.items():
            site.ours[name] = client(name, STACK_TOKEN=site.run(admin, site.projects, creation))
        yield


@contextlib.contextmanager
def _swarm(site: Site) -> Iterator[None]:
    lab = site.lab
    host = lab.host(SWARM)
    authority = TestAuthority()
    server = authority.fill(host.directory / "server", address=host.address)
    certificates = authority.fill(host.directory / "client")
    lab.kill_engine(SWARM, signal.SIGTERM)
    lab.start_engine(
        SWARM,
        *("-H", f"tcp://{host.address}:{TLS_PORT}", "--tlsverify"),
        *("--tlscacert", str(server / "ca.pem"), "--tlscert", str(server / "cert.pem")),
        *("--tlskey", str(server / "key.pem")),
    )
    lab.engine(SWARM, "POST", "/swarm/init", {"ListenAddr": f"{host.address}:2377"})
    accesses = {
        "ssh": {"DOCKER_HOST": f"ssh://root@{host.address}"},
        "token": {
            "DOCKER_HOST": f"tcp://{host.address}:{TLS_PORT}",
            "DOCKER_TLS_VERIFY": "1",
            "DOCKER_CERT_PATH": str(certificates),
        },
    }
    for name, variables in accesses.items():
        common = _variables(site, host, f"docker-{name}")
        site.peers[name] = Client(common | variables, (SWARM,), "engine")
    # Docker's client does not keep a login open by itself, as `stack` does.
    kept = ("ControlMaster auto", "ControlPersist 1h", "ControlPath /run/swarm-login")
    with _logins(site, host, host.engine_socket, *kept):
        yield


@contextlib.contextmanager
def _logins(site: Site, host: Host, socket: Path, *settings: str) -> Iterator[None]:
    """Serve SSH on a host, where `socket` is the API; `settings` are those of the laptop's ssh."""
    directory = host.directory / "ssh"
    variables = {"PATH": _search_path(site), "DOCKER_HOST": f"unix://{socket}"}
    with ssh_server(directory, variables, host.address, site.lab.argv_in(host.index)) as url:
        _, _, port = url.rpartition(":")
        with (directory / "ssh_config").open("a") as file:
            print(f"Port {port}", *settings, sep="\n", file=file)
        yield


def _variables(site: Site, server: Host, name: str) -> dict[str, str]:
    """Make a home on the laptop, and return the variables of a user who logs in to a server."""
    home = site.lab.host(LAPTOP).directory / f"home-{name}"
    (home / ".docker").mkdir(parents=True)
    (home / ".docker/cli-plugins").symlink_to(tool("buildx") / "cli-plugins")
    return {
        "HOME": str(home),
        "PATH": f"{server.directory}/ssh/bin:{_search_path(site)}",
        "SERVER": f"root@{server.address}",
    }


def _search_path(site: Site) -> str:
    return f"{site.lab.checkout}/.venv/bin:{environment()['PATH']}"


def _finished(script: str, argv: list[str]) -> str:
    try:
        done = subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=environment(),
            timeout=COMMAND_LIMIT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise LabError(f"{shlex.quote(script)}: not done after {COMMAND_LIMIT_S} s") from None
    if done.returncode:
        said = f"{done.stdout[-1000:]}{done.stderr[-1000:]}".strip()
        raise LabError(f"{shlex.quote(script)}: exit code {done.returncode}: {said}")
    return done.stdout.strip()
