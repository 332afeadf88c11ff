"""The two *sides* on which a project runs, with all that differs between them."""

import json
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from urllib.parse import quote

from tools.lab.cluster import HOSTS, Container
from tools.visitors.project import WEB_PORT
from tools.visitors.servers import NO_REGISTRY, ZONE, Done, Servers, compose, stack
from tools.workloads.proxy_lab import IMAGE

HTTPS_PORT = 443
_CADDYFILE = """\
{domain} {{
    tls /site.pem /site.pem
    reverse_proxy web:{port}
}}
"""


class Side(ABC):
    """A project, whose visitors connect to `port` of `hosts`."""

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

    def command(self, *arguments: str) -> Done:
        """Run `stack` or Compose in the directory, and keep what it prints there."""
        began_s = time.monotonic()
        done = self._run(*arguments)
        with (self.directory / "commands.log").open("a") as log:
            log.write(f"{began_s:.1f} $ {' '.join(arguments)}\n{done.stdout}{done.stderr}")
            log.write(f"{time.monotonic():.1f} exit code {done.returncode}\n\n")
        return done

    def containers(self, service: str) -> Iterator[Container]:
        """Yield the running containers of a service."""
        filters = quote(json.dumps({"label": self._labels(service)}))
        for host in self.hosts:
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

    def _run(self, *arguments: str) -> Done:
        return compose(self.servers.lab, *arguments, host=self.hosts[0], directory=self.directory)

    def _labels(self, service: str) -> list[str]:
        return [f"com.docker.compose.project={self.name}", f"com.docker.compose.service={service}"]


class ClusterSide(Side):
    """Three nodes with the built-in proxy."""

    def __init__(self, servers: Servers, name: str) -> None:
        super().__init__(servers, name, HOSTS, HTTPS_PORT)

    def deploy(self, timeout_s: int) -> Done:
        options = ("--atomic", "--strict", "--timeout", str(timeout_s))
        return self.command("deploy", *options, *NO_REGISTRY)

    def _run(self, *arguments: str) -> Done:
        return stack(self.servers.lab, *arguments, directory=self.directory)

    def _labels(self, service: str) -> list[str]:
        return [f"com.docker.swarm.service.name={self.name}_{service}"]
