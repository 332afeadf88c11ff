"""Sets up the servers of `tools.visitors.patching`, which have systemd, sshd and apt."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, MANAGER
from tools.lab.host import ROOT, in_parallel, run
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.ssh_hosts import SshHosts
from tools.support.packages import release_archive
from tools.visitors.project import IMAGE_SET
from tools.visitors.servers import COMPOSE_HOST, Done, Servers, make_certificate, output_of
from tools.workloads.proxy_lab import IMAGE, caddy_archive

_ALL_HOSTS = (*HOSTS, COMPOSE_HOST)


@dataclass(frozen=True)
class BootingServers(Servers):
    """Commands run on the owner's laptop, which reaches any manager over ssh."""

    hosts: SshHosts

    def stack(self, *arguments: str, host: int = MANAGER, directory: Path = ROOT) -> Done:
        program = str(self.lab.checkout / ".venv/bin/stack")
        return self.hosts.on_laptop("env", "-C", str(directory), program, *arguments)

    def compose(self, *arguments: str, directory: Path) -> Done:
        program = str(tool("compose") / "cli-plugins/docker-compose")
        socket = self.hosts.path_in(self.compose_host, "/run/docker.sock")
        place = ("env", "-C", str(directory), f"DOCKER_HOST=unix://{socket}")
        return self.hosts.on_laptop(*place, program, *arguments)


@contextmanager
def booted(lab: Lab, directory: Path, engine: str) -> Iterator[BootingServers]:
    """Make three managers with the proxy as the guide does, and start Compose's server."""
    run(str(ROOT / "scripts/build-test-image"), IMAGE_SET)
    package = str(release_archive(lab.checkout))
    hosts = SshHosts(lab, with_engine=_ALL_HOSTS)
    hosts.up(len(_ALL_HOSTS))
    caddy = caddy_archive()

    def equip(host: int) -> None:
        hosts.start_engine(host, engine)
        hosts.path_in(host, "/root/caddy.tar").write_bytes(caddy)
        hosts.run(host, f"docker import /root/caddy.tar {IMAGE}")
        hosts.run(host, f"docker load -qi {ROOT}/.lab/images/{IMAGE_SET}.tar")

    in_parallel(equip, _ALL_HOSTS)
    with ClientHost(lab).plugged_in() as client:
        certificate = make_certificate(directory)
        servers = BootingServers(lab, COMPOSE_HOST, client, directory, certificate, hosts)
        logins = [f"root@h{host}" for host in HOSTS]
        output_of(servers.stack("node", "add", "--package", package, *logins))
        servers.start_proxy()
        yield servers
