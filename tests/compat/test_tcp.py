"""Clients over TCP: mutual TLS, and upgraded connections that close each direction separately."""

import asyncio
import hashlib
import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import docker as sdk
import pytest

from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_protocol import server_context
from cluster.runtime.clock import SystemClock
from tests.compat.conftest import IMAGE, DockerCli
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.unit.cluster.api.documented_certificates import make_as_documented
from tools.lab.host import ROOT
from tools.support.certificates import TestAuthority

pytestmark = pytest.mark.integration

ADDRESS = "127.0.0.1"


@pytest.fixture(scope="module")
def authority() -> TestAuthority:
    return TestAuthority()


@pytest.fixture(scope="module")
def client_files(authority: TestAuthority, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return authority.fill(tmp_path_factory.mktemp("tls") / "client")


@asynccontextmanager
async def serving(
    engine_socket: Path, directory: Path, context: ssl.SSLContext | None
) -> AsyncIterator[int]:
    server = ApiServer(MemoryNode(), engine_socket, SystemClock(), counting_ids())
    endpoint = TcpEndpoint(ADDRESS, 0, context)
    async with server.serving(directory / "stackd.sock", [endpoint]) as (port,):
        yield port


@pytest.fixture
async def port(engine_socket: Path, tmp_path: Path, authority: TestAuthority) -> AsyncIterator[int]:
    files = authority.fill(tmp_path / "server", address=ADDRESS)
    context = server_context(files / "ca.pem", files / "cert.pem", files / "key.pem")
    async with serving(engine_socket, tmp_path, context) as found:
        yield found


def with_tls(port: int, files: Path) -> dict[str, str]:
    return {
        "DOCKER_HOST": f"tcp://{ADDRESS}:{port}",
        "DOCKER_TLS_VERIFY": "1",
        "DOCKER_CERT_PATH": str(files),
    }


@pytest.fixture
def docker(port: int, client_files: Path, tmp_path: Path) -> DockerCli:
    return DockerCli(tmp_path / "none", tmp_path, with_tls(port, client_files))


async def test_dockers_client_works_over_tls(docker: DockerCli) -> None:
    await docker("swarm", "init", "--advertise-addr", ADDRESS)
    create = ("service", "create", "--detach", "--no-resolve-image", "--name", "web", IMAGE)
    await docker(*create)
    assert "web" in await docker("service", "ls")


async def test_documented_certificates_are_accepted(engine_socket: Path, tmp_path: Path) -> None:
    await make_as_documented(tmp_path, ADDRESS)
    names = ("ca.pem", "server-cert.pem", "server-key.pem")
    context = server_context(*(tmp_path / name for name in names))
    async with serving(engine_socket, tmp_path, context) as port:
        docker = DockerCli(tmp_path / "none", tmp_path, with_tls(port, tmp_path))
        assert "Swarm: inactive" in await docker("info")
        (tmp_path / "cert.pem").write_text((tmp_path / "server-cert.pem").read_text())
        (tmp_path / "key.pem").write_text((tmp_path / "server-key.pem").read_text())
        await docker("info", rc=1)  # a server is no user


async def test_the_end_of_input_reaches_a_container_over_tls(
    docker: DockerCli,
) -> None:
    lines = b"".join(b"%d\n" % number for number in range(300_000))
    said = await docker("run", "--rm", "-i", IMAGE, "md5sum", stdin=lines)
    assert said.split()[0] == hashlib.md5(lines, usedforsecurity=False).hexdigest()
    said = await docker("run", "--rm", "-i", IMAGE, "cat", stdin=lines)
    assert said.encode() == lines


async def test_exec_works_over_tls(docker: DockerCli) -> None:
    await docker("run", "--detach", "--interactive", "--name", "tls-box", IMAGE, "cat")
    try:
        command = ("exec", "-i", "tls-box", "sh", "-c", "wc -c; echo end")
        assert (await docker(*command, stdin=b"abc")).split() == ["3", "end"]
    finally:
        await docker("rm", "--force", "tls-box")


async def test_the_sdk_works_over_tls(
    port: int, client_files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)  # it would go before the authority that is given

    def work() -> tuple[bool, bytes]:
        tls = sdk.tls.TLSConfig(
            client_cert=(str(client_files / "cert.pem"), str(client_files / "key.pem")),
            ca_cert=str(client_files / "ca.pem"),
            verify=True,
        )
        client = sdk.DockerClient(f"tcp://{ADDRESS}:{port}", tls=tls, timeout=30)
        try:
            return client.ping(), client.containers.run(IMAGE, "echo hello", remove=True)
        finally:
            client.close()

    assert await asyncio.to_thread(work) == (True, b"hello\n")


async def test_our_client_works_over_tls(docker: DockerCli, port: int, client_files: Path) -> None:
    await docker("swarm", "init", "--advertise-addr", ADDRESS)
    process = await asyncio.create_subprocess_exec(
        str(ROOT / ".venv/bin/stack"),
        *("node", "ls"),
        env={"PATH": os.environ["PATH"], **with_tls(port, client_files)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    out, err = await process.communicate()
    assert process.returncode == 0, err
    assert b"Leader" in out


async def test_clients_without_a_valid_certificate_are_refused(
    port: int, client_files: Path, tmp_path: Path
) -> None:
    foreign_files = TestAuthority("another").fill(tmp_path / "foreign")
    (foreign_files / "ca.pem").write_bytes((client_files / "ca.pem").read_bytes())
    nobody = tmp_path / "nobody"
    nobody.mkdir()
    (nobody / "ca.pem").write_bytes((client_files / "ca.pem").read_bytes())
    for directory in (foreign_files, nobody):
        refused = DockerCli(tmp_path / "none", tmp_path, with_tls(port, directory))
        assert "tls: " in await refused("version", rc=1)
    plain = DockerCli(tmp_path / "none", tmp_path, {"DOCKER_HOST": f"tcp://{ADDRESS}:{port}"})
    await plain("version", rc=1)


async def test_an_idle_client_does_not_delay_the_shutdown(
    engine_socket: Path, tmp_path: Path, authority: TestAuthority
) -> None:
    files = authority.fill(tmp_path / "server", address=ADDRESS)
    context = server_context(files / "ca.pem", files / "cert.pem", files / "key.pem")
    async with asyncio.timeout(60), serving(engine_socket, tmp_path, context) as port:
        _, writer = await asyncio.open_connection(ADDRESS, port)
    writer.close()


async def test_plain_tcp_works_on_the_loopback(engine_socket: Path, tmp_path: Path) -> None:
    async with serving(engine_socket, tmp_path, None) as port:
        docker = DockerCli(tmp_path / "none", tmp_path, {"DOCKER_HOST": f"tcp://{ADDRESS}:{port}"})
        assert await docker("run", "--rm", "-i", IMAGE, "cat", stdin=b"x") == "x"


@pytest.fixture
async def open_port(
    engine_socket: Path, tmp_path: Path, authority: TestAuthority
) -> AsyncIterator[int]:
    """A port on which clients may have a token in place of a certificate."""
    files = authority.fill(tmp_path / "server", address=ADDRESS)
    context = server_context(
        files / "ca.pem", files / "cert.pem", files / "key.pem", accepts_tokens=True
    )
    async with serving(engine_socket, tmp_path, context) as found:
        yield found


async def test_with_accepted_tokens_clients_without_credentials_are_refused(
    open_port: int, client_files: Path, tmp_path: Path
) -> None:
    foreign_files = TestAuthority("another").fill(tmp_path / "foreign")
    nobody = tmp_path / "nobody"
    nobody.mkdir()
    for directory in (foreign_files, nobody):
        (directory / "ca.pem").write_bytes((client_files / "ca.pem").read_bytes())
    foreign_client = DockerCli(tmp_path / "none", tmp_path, with_tls(open_port, foreign_files))
    assert "tls: " in await foreign_client("version", rc=1)
    docker = DockerCli(tmp_path / "none", tmp_path, with_tls(open_port, nobody))
    assert "needs a deploy token" in await docker("ps", rc=1)
    assert "needs a deploy token" in await docker("run", "--rm", "-i", IMAGE, "true", rc=125)


async def test_an_upgrade_needs_authentication(open_port: int, client_files: Path) -> None:
    context = ssl.create_default_context(cafile=str(client_files / "ca.pem"))
    for more, status in (
        (b"", b" 401 "),
        (b"Authorization: Basic eDp5\r\n", b" 401 "),
        # without a manager no token is known
        (b"Authorization: Bearer stk_x\r\n", b" 503 "),
    ):
        reader, writer = await asyncio.open_connection(ADDRESS, open_port, ssl=context)
        writer.write(
            b"POST /v1.41/exec/x/start HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\n"
            b"Upgrade: tcp\r\nContent-Length: 0\r\n" + more + b"\r\n"
        )
        assert status in await reader.readline()
        writer.close()


async def test_a_client_with_a_certificate_needs_no_token(
    open_port: int, client_files: Path, tmp_path: Path
) -> None:
    docker = DockerCli(tmp_path / "none", tmp_path, with_tls(open_port, client_files))
    said = await docker("run", "--rm", "-i", IMAGE, "cat", stdin=b"hello")
    assert said == "hello"
