"""Sets up what all sites share: the cluster with its proxy, Compose's server, and a client."""

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tools.lab.client_host import ClientHost
from tools.lab.cluster import COMMAND_LIMIT_S, HOSTS, MANAGER, WORKERS, wait_for
from tools.lab.host import ROOT, LabError, run
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.shell import argv_in_shell, shell_environment
from tools.visitors.project import IMAGE_SET
from tools.workloads.proxy_lab import IMAGE, import_caddy

ZONE = "example.test"
NO_REGISTRY = ("--resolve-image", "never")
COMPOSE_HOST = 4

Done = subprocess.CompletedProcess[str]


@dataclass(frozen=True)
class Servers:
    """The machines of a run.

    Attributes:
        client: has the visitors and the receiver of alerts.
        directory: has the projects and all that was written down about them.
        certificate: with its key, for all domains in `ZONE`.
    """

    lab: Lab
    compose_host: int
    client: ClientHost
    directory: Path
    certificate: Path

    def stack(self, *arguments: str, host: int = MANAGER, directory: Path = ROOT) -> Done:
        """Run the client against a host's stackd."""
        return stack(self.lab, *arguments, host=host, directory=directory)

    def compose(self, *arguments: str, directory: Path) -> Done:
        """Run Docker Compose against the engine of its server."""
        program = str(tool("compose") / "cli-plugins/docker-compose")
        host = self.compose_host
        engine = f"DOCKER_HOST=unix://{self.lab.host(host).engine_socket}"
        return _in_shell(self.lab, host, directory, "env", engine, program, *arguments)

    def start_proxy(self) -> None:
        options = ("--image", IMAGE, *NO_REGISTRY, "--ca", "local")
        output_of(self.stack("proxy", "up", *options, "--certificate", str(self.certificate)))


def start_hosts(lab: Lab) -> None:
    """Start three managers with encryption, as `stack node add` makes them, and Compose's server."""
    lab.up(COMPOSE_HOST, images=[IMAGE_SET])
    for host in HOSTS:
        lab.start_stackd(host)
    address = lab.host(MANAGER).address
    output_of(stack(lab, "cluster", "init", "--advertise-addr", address))
    token = output_of(stack(lab, "cluster", "token", "manager", "-q")).strip()
    for host in WORKERS:
        output_of(stack(lab, "cluster", "join", "--token", token, f"{address}:2377", host=host))
    wait_for("a healthy cluster", lambda: output_of(stack(lab, "cluster", "doctor")))


@contextmanager
def serving(lab: Lab, compose_host: int, directory: Path) -> Iterator[Servers]:
    """Start the reverse proxy of a running cluster, and plug the client in."""
    import_caddy(lab)
    with ClientHost(lab).plugged_in() as client:
        servers = Servers(lab, compose_host, client, directory, make_certificate(directory))
        servers.start_proxy()
        yield servers


def make_certificate(directory: Path) -> Path:
    """Write a certificate for all domains in `ZONE`, with its key."""
    made = run(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
        "-days", "90", "-subj", "/CN=site", "-addext", f"subjectAltName=DNS:*.{ZONE}", "-keyout", "-",
    )  # fmt: skip
    certificate = directory / "site.pem"
    certificate.write_text(made.stdout)
    return certificate


def stack(lab: Lab, *arguments: str, host: int = MANAGER, directory: Path = ROOT) -> Done:
    """Run the client of the same checkout as the lab's daemons."""
    return _in_shell(lab, host, directory, str(lab.checkout / ".venv/bin/stack"), *arguments)


def output_of(done: Done) -> str:
    """Return the output of a command that has to succeed."""
    if done.returncode:
        raise LabError(f"exit code {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def _in_shell(lab: Lab, host: int, directory: Path, *command: str) -> Done:
    with tempfile.TemporaryDirectory(prefix="sy-visitors-") as settings:
        return subprocess.run(
            argv_in_shell(lab, *command), cwd=directory,
            env={**shell_environment(lab.host(host)), "DOCKER_CONFIG": settings},
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_LIMIT_S,
            check=False,
        )  # fmt: skip
