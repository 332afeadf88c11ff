"""The two *sides* on which a project runs, with all that differs between them."""

import json
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from urllib.parse import quote

from tools.lab.cluster import HOSTS, MANAGER, Container
from tools.lab.programs import tool
from tools.visitors.project import WEB_PORT
from tools.visitors.servers import NO_REGISTRY, ZONE, Done, Servers, output_of
from tools.workloads.proxy_lab import IMAGE

HTTPS_PORT = 443
_CADDYFILE = """\
{domain} {{
    tls /site.pem /site.pem
    reverse_proxy web:{port}
}}
"""


class Side(ABC):
    """A project, whose visitors connect to `port` of `hosts`.

    With `has_balancer`, they leave out the hosts that fail the check of the guide's load balancer.
    """

    replaces_unhealthy = False
    has_balancer = False

    def __init__(self, servers: Servers, name: str, hosts: Sequence[int], port: int) -> None:
        self.servers = servers
        self.name = name
        self.hosts = hosts
        self.port = port
        self.domain = f"{name}.{ZONE}"
        self.directory = servers.directory / name
        self.directory.mkdir()

    @abstractmethod
    def deploy(self, timeout_s: int) -> Done:
        """Deploy the files of the directory."""

    @abstractmethod
    def back_up(self) -> None:
        """Back the project's volumes up."""

    @abstractmethod
    def move_uploads(self) -> None:
        """Take the web server's volume to another server."""

    def visit(self, path: str) -> None:
        """Ask for a page once, whatever comes of it."""
        lab = self.servers.lab
        way = f"::{lab.host(self.hosts[0]).address}:{self.port}"
        url = f"https://{self.domain}{path}"
        lab.enter(self.hosts[0], "curl", "-sk", "-m60", "--connect-to", way, url, check=False)

    def command(self, *arguments: str) -> Done:
        """Run `stack` or Compose in the directory, and keep what it prints there."""
        began_s = time.monotonic()
        done = self._run(*arguments)
        with (self.directory / "commands.log").open("a") as log:
            log.write(f"{began_s:.1f} $ {' '.join(arguments)}\n{done.stdout}{done.stderr}")
            log.write(f"{time.monotonic():.1f} exit code {done.returncode}\n\n")
        return done

    def containers(self, service: str, hosts: Sequence[int] = ()) -> Iterator[Container]:
        """Yield the running containers of a service, on all hosts or on some."""
        filters = quote(json.dumps({"label": self._labels(service)}))
        for host in hosts or self.hosts:
            for listed in self.servers.lab.engine(host, "GET", f"/containers/json?{filters=!s}"):
                yield Container(host, listed["Id"], service, task="", state="running")

    @abstractmethod
    def _run(self, *arguments: str) -> Done: ...

    @abstractmethod
    def _labels(self, service: str) -> list[str]: ...


class ComposeSide(Side):
    """One server, on which the project has a Caddy of its own with the default settings."""

    def __init__(self, servers: Servers, name: str, port: int) -> None:
        super().__init__(servers, f"compose-{name}", [servers.compose_host], port)
        caddy = {
            "image": IMAGE,
            "command": ["caddy", "run", "--config", "/Caddyfile"],
            "restart": "always",
            "ports": [f"{port}:{HTTPS_PORT}"],
            "volumes": ["./Caddyfile:/Caddyfile:ro", f"{servers.certificate}:/site.pem:ro"],
        }
        override = json.dumps({"services": {"caddy": caddy}})
        (self.directory / "compose.override.yaml").write_text(override)
        caddyfile = _CADDYFILE.format(domain=self.domain, port=WEB_PORT)
        (self.directory / "Caddyfile").write_text(caddyfile)

    def deploy(self, timeout_s: int) -> Done:
        """Compose rolls nothing back, so it has no use for the time limit."""
        return self.command("up", "-d", "--pull", "never")

    def back_up(self) -> None:
        """Compose has no backups, so its visitors are not disturbed at all."""

    def move_uploads(self) -> None:
        output_of(self.command("restart", "web"))

    def _run(self, *arguments: str) -> Done:
        return self.servers.compose(*arguments, directory=self.directory)

    def _labels(self, service: str) -> list[str]:
        return [f"com.docker.compose.project={self.name}", f"com.docker.compose.service={service}"]


class ClusterSide(Side):
    """Three nodes with the built-in proxy. Commands go to the stackd of `command_host`."""

    replaces_unhealthy = True
    _more_options: tuple[str, ...] = ()

    def __init__(self, servers: Servers, name: str, *, has_balancer: bool = False) -> None:
        super().__init__(servers, name, HOSTS, HTTPS_PORT)
        self.has_balancer = has_balancer
        self.command_host = MANAGER
        self._lead_s = 0.0

    def deploy(self, timeout_s: int) -> Done:
        options = ("--timeout", str(timeout_s))
        # Without its name, a site would be refused as the twin of one that has started first.
        return self.command("deploy", *options, *self._more_options, *NO_REGISTRY, self.name)

    def back_up(self) -> None:
        output_of(
            self.command(
                "backup", "run", "--keep", "0", f"{self.name}_uploads", f"{self.name}_data"
            )
        )

    def move_uploads(self) -> None:
        used = {container.host for container in self.containers("web")}
        target = min(set(self.hosts) - used)
        output_of(self.command("volume", "move", f"{self.name}_uploads", f"h{target}"))

    def pass_time(self, seconds: float) -> float:
        """Let the clocks of the nodes jump, and return how far they are ahead."""
        self._lead_s += seconds
        for host in self.hosts:
            self.servers.lab.set_clock(host, self._lead_s)
        return self._lead_s

    def diagnose(self) -> str:
        return self.command("cluster", "doctor").stdout

    def _run(self, *arguments: str) -> Done:
        return self.servers.stack(*arguments, host=self.command_host, directory=self.directory)

    def _labels(self, service: str) -> list[str]:
        return [f"com.docker.swarm.service.name={self.name}_{service}"]


class TraefikSide(ClusterSide):
    """The same nodes, where visitors come through the project's Traefik, which asks the engine."""

    # Traefik takes up to two seconds to apply what it has learned.
    _more_options = ("--stable", "5")

    def __init__(self, servers: Servers, name: str, port: int) -> None:
        super().__init__(servers, name)
        self.port = port
        socket = servers.lab.host(HOSTS[0]).directory.parent / "{{.Node.Hostname}}/docker.sock"
        traefik = {
            "image": IMAGE,
            "entrypoint": ["/tools/bin/traefik", "--global.checknewversion=false"],
            "command": [
                f"--entrypoints.secure.address=:{HTTPS_PORT}",
                "--providers.docker.exposedbydefault=false",
                "--providers.file.filename=/tls.yaml",
            ],
            "ports": [f"{port}:{HTTPS_PORT}"],
            "volumes": [
                {"type": "bind", "source": str(socket), "target": "/var/run/docker.sock"},
                f"{tool('traefik')}:/tools:ro",
                f"{servers.certificate}:/site.pem:ro",
                "./tls.yaml:/tls.yaml:ro",
            ],
        }
        labels = {
            "traefik.enable": "true",
            f"traefik.http.routers.{name}.rule": f"Host(`{self.domain}`)",
            f"traefik.http.routers.{name}.tls": "true",
            f"traefik.http.services.{name}.loadbalancer.server.port": str(WEB_PORT),
        }
        # Traefik waits for the engine's own first check, so a deployment has to as well.
        web = {"labels": labels, "x-stack": {"early_checks": False}}
        # This keeps the database on Traefik's node, where its health makes Traefik look again.
        db = {"volumes": ["uploads:/uploads:ro"]}
        services = {"traefik": traefik, "web": web, "db": db}
        (self.directory / "compose.override.yaml").write_text(json.dumps({"services": services}))
        tls = {"certificates": [{"certFile": "/site.pem", "keyFile": "/site.pem"}]}
        (self.directory / "tls.yaml").write_text(json.dumps({"tls": tls}))
