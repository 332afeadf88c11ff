"""Both clients choose the same server for every combination of hosts and contexts.

Servers and configuration are those of the test, and no combination leads to a socket of this machine.
"""

import os
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import TCPServer, ThreadingMixIn, UnixStreamServer
from typing import Any

import pytest

from tests.support.docker_contexts import use_context, write_context
from tools.lab.host import ROOT
from tools.lab.warm_commands import WarmCommands
from tools.support.certificates import TestAuthority

pytestmark = pytest.mark.integration

ADDRESS = "127.0.0.1"


class _Unix(ThreadingMixIn, UnixStreamServer):
    daemon_threads = True


class _Tcp(ThreadingMixIn, TCPServer):
    daemon_threads = True

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Stay silent: some clients are meant to fail."""


@dataclass
class Servers:
    """Engine APIs without objects, and the names of those that were asked."""

    directory: Path
    asked: set[str] = field(default_factory=set)
    running: list[Any] = field(default_factory=list)

    def unix(self, name: str) -> str:
        path = self.directory / f"{name}.sock"
        self._serve(_Unix(str(path), self._handler(name)))
        return f"unix://{path}"

    def tcp(self, name: str, context: ssl.SSLContext | None = None) -> str:
        server = _Tcp((ADDRESS, 0), self._handler(name))
        if context is not None:
            server.socket = context.wrap_socket(
                server.socket, server_side=True, do_handshake_on_connect=False
            )
        self._serve(server)
        return f"tcp://{ADDRESS}:{server.server_address[1]}"

    def close(self) -> None:
        for server in self.running:
            server.shutdown()
            server.server_close()

    def _serve(self, server: Any) -> None:
        self.running.append(server)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def _handler(self, name: str) -> type[BaseHTTPRequestHandler]:
        asked = self.asked

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                asked.add(name)
                body = b"[]"
                self.send_response(200)
                self.send_header("Api-Version", "1.41")
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                if self.command != "HEAD":
                    self.wfile.write(body)

            do_HEAD = do_GET  # noqa: N815 - the name is that of the library

            def log_message(self, *arguments: Any) -> None:
                pass

        return Handler


@dataclass
class Clients:
    """The two clients with the same configuration."""

    servers: Servers
    docker: Path
    hosts: dict[str, str]
    forks: WarmCommands

    def reached(self, *options: str, **variables: str) -> str:
        """Return the server that both clients reach, "" if both fail."""
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.docker.parent),
            "DOCKER_CONFIG": str(self.docker),
            **variables,
        }
        words = [*options, "service", "ls"]
        docker = partial(
            subprocess.run, env=environment, capture_output=True, text=True, timeout=120
        )
        stack = partial(self.forks.run, timeout_s=120, variables=environment)
        found = []
        for program, run in (("docker", docker), ("stack", stack)):
            self.servers.asked.clear()
            done = run([program, *words])
            assert (done.returncode == 0) == bool(self.servers.asked), done.stderr
            found.append("".join(sorted(self.servers.asked)))
        assert found[0] == found[1], "docker and stack reach different servers"
        return found[0]


@pytest.fixture(scope="module")
def clients(tmp_path_factory: pytest.TempPathFactory, forks: WarmCommands) -> Iterator[Clients]:
    directory = tmp_path_factory.mktemp("contexts")
    docker = directory / "docker"
    docker.mkdir()
    authority = TestAuthority()
    files = authority.fill(directory / "tls", address=ADDRESS)
    other = TestAuthority().fill(directory / "other", address=ADDRESS)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files / "cert.pem", files / "key.pem")
    mutual = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    mutual.load_cert_chain(files / "cert.pem", files / "key.pem")
    mutual.load_verify_locations(files / "ca.pem")
    mutual.verify_mode = ssl.CERT_REQUIRED
    servers = Servers(directory)
    hosts = {name: servers.unix(name) for name in ("host", "one", "two")}
    hosts |= {"plain": servers.tcp("plain"), "tls": servers.tcp("tls", context)}
    hosts["mutual"] = servers.tcp("mutual", mutual)
    client = authority.fill(directory / "client")
    ca, pair = files / "ca.pem", (client / "cert.pem", client / "key.pem")
    for name in ("one", "two", "plain"):
        write_context(docker, name, {"Host": hosts[name]})
    write_context(docker, "tls-ca", {"Host": hosts["tls"]}, [ca])
    write_context(docker, "tls-without", {"Host": hosts["tls"]})
    write_context(docker, "tls-empty", {"Host": hosts["tls"]}, [])
    write_context(docker, "tls-other-ca", {"Host": hosts["tls"]}, [other / "ca.pem"])
    write_context(docker, "tls-skip", {"Host": hosts["tls"], "SkipTLSVerify": True})
    write_context(docker, "plain-skip", {"Host": hosts["plain"], "SkipTLSVerify": True})
    write_context(docker, "mutual-all", {"Host": hosts["mutual"]}, [ca, *pair])
    write_context(docker, "mutual-ca", {"Host": hosts["mutual"]}, [ca])
    write_context(docker, "mutual-skip", {"Host": hosts["mutual"], "SkipTLSVerify": True}, pair)
    write_context(docker, "no-endpoint", None)
    write_context(docker, "invalid", None).write_text("{")
    yield Clients(servers, docker, hosts, forks)
    servers.close()


@pytest.mark.parametrize(
    ("current", "options", "variables", "server"),
    [
        ("one", "", "", "one"),
        ("one", "", "DOCKER_CONTEXT=two", "two"),
        ("one", "", "DOCKER_CONTEXT=", "one"),
        ("one", "", "DOCKER_HOST=", "one"),
        ("one", "", "DOCKER_HOST=HOST", "host"),
        ("one", "", "DOCKER_HOST=HOST DOCKER_CONTEXT=two", "host"),
        ("one", "", "DOCKER_HOST=HOST DOCKER_CONTEXT=default", "host"),
        ("one", "--context two", "", "two"),
        ("one", "--context two", "DOCKER_HOST=HOST DOCKER_CONTEXT=one", "two"),
        ("one", "--context default", "DOCKER_HOST=HOST", "host"),
        ("one", "-H HOST", "", "host"),
        ("one", "-H HOST", "DOCKER_CONTEXT=two", "host"),
        ("one", "-H HOST --context two", "", ""),
        ("one", "-H HOST --context default", "", ""),
        ("none", "", "", ""),
        ("none", "", "DOCKER_HOST=HOST", "host"),
        ("none", "--context one", "", "one"),
        ("one", "--context none", "", ""),
        ("one", "", "DOCKER_CONTEXT=none", ""),
        ("one", "", "DOCKER_CONTEXT=none DOCKER_HOST=HOST", "host"),
        ("no-endpoint", "", "", ""),
        ("invalid", "", "", ""),
    ],
)
def test_both_clients_choose_the_same_server(
    clients: Clients, current: str, options: str, variables: str, server: str
) -> None:
    use_context(clients.docker, current)
    host = clients.hosts["host"]
    given = dict(one.split("=") for one in variables.replace("HOST=HOST", "HOST=@").split())
    environment = {name: host if value == "@" else value for name, value in given.items()}
    words = [host if word == "HOST" else word for word in options.split()]
    assert clients.reached(*words, **environment) == server


@pytest.mark.parametrize(
    ("context", "server"),
    [
        ("plain", "plain"),
        ("plain-skip", ""),
        ("tls-ca", "tls"),
        ("tls-without", ""),
        ("tls-empty", ""),
        ("tls-other-ca", ""),
        ("tls-skip", "tls"),
        ("mutual-all", "mutual"),
        ("mutual-ca", ""),
        ("mutual-skip", "mutual"),
    ],
)
def test_tls_files_are_those_of_the_context(clients: Clients, context: str, server: str) -> None:
    use_context(clients.docker, context)
    assert clients.reached() == server
    files = str(clients.docker.parent / "tls")
    assert clients.reached(DOCKER_TLS_VERIFY="1", DOCKER_CERT_PATH=files) == server


def test_the_documented_context_connects_over_ssh(clients: Clients, tmp_path: Path) -> None:
    text = (ROOT / "docs/reference/from-swarm.md").read_text()
    block = text.partition("<!-- contexts -->\n```sh\n")[2].partition("```")[0]
    stack = f"'{sys.executable}' -m stack"
    ssh = tmp_path / "ssh"
    ssh.write_text(
        f'#!/bin/sh\necho "$*" >{tmp_path}/typed\n'
        f"exec {stack} -H {clients.hosts['two']} system dial-stdio\n"
    )
    ssh.chmod(0o755)
    clients.servers.asked.clear()
    done = subprocess.run(
        ["sh", "-e", "-c", block.replace("\nstack", f"\n{stack}")],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "DOCKER_CONFIG": str(tmp_path)},
        capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert clients.servers.asked == {"two"}
    typed = (tmp_path / "typed").read_text()
    remote = "stack -H unix:///run/stackyard/stackd.sock system dial-stdio"
    assert typed.endswith(f"-l admin -- manager.example.net {remote}\n")
