"""`stack exec` over each kind of connection, against a manager that reaches another node."""

import asyncio
import os
import sys
from pathlib import Path

import pytest

from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_protocol import server_context
from tests.support.remote_engine import remote_engine
from tools.support.certificates import TestAuthority


async def run(host: str, certificates: Path, typed: bytes) -> tuple[int | None, bytes, bytes]:
    """Run the command with standard input in a pipe; return exit code and output."""
    environment = {**os.environ, "DOCKER_CERT_PATH": str(certificates)}
    if host.startswith("tcp"):
        environment["DOCKER_TLS_VERIFY"] = "1"
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "stack", "-H", host, "exec", "-t", "web.2", "cat"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=environment,
    )
    out, err = await process.communicate(typed)
    return process.returncode, out, err


@pytest.mark.parametrize("kind", ["unix", "tls"])
async def test_input_may_end_before_the_output(tmp_path: Path, kind: str) -> None:
    authority = TestAuthority()
    server = authority.fill(tmp_path / "server", address="127.0.0.1")
    client = authority.fill(tmp_path / "client")
    context = server_context(server / "ca.pem", server / "cert.pem", server / "key.pem")
    typed = b"".join(b"line %d\n" % number for number in range(100_000))
    endpoint = TcpEndpoint("127.0.0.1", 0, context)
    async with remote_engine(tmp_path, tcp=(endpoint,)) as reached:
        host = (
            f"unix://{reached.socket}" if kind == "unix" else f"tcp://127.0.0.1:{reached.ports[0]}"
        )
        code, out, err = await run(host, client, typed)
    assert (code, err) == (3, b"")
    assert out == typed.upper() + b"|end"
