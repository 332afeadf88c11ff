"""Certificates made with the commands of the installation page pass strict verification."""

import shutil
import ssl
import subprocess
from pathlib import Path

import aiohttp
import pytest

from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_protocol import server_context
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.documented_certificates import ADDRESS, make_as_documented

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")


@pytest.fixture
async def made(tmp_path: Path) -> Path:
    await make_as_documented(tmp_path, ADDRESS)
    return tmp_path


@pytest.mark.parametrize(
    ("name", "purpose"),
    [("ca.pem", "any"), ("server-cert.pem", "sslserver"), ("cert.pem", "sslclient")],
)
def test_the_certificates_pass_strict_verification(made: Path, name: str, purpose: str) -> None:
    command = ["openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile", "ca.pem", name]
    done = subprocess.run(command, cwd=made, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, f"{name}: OK\n"), done.stderr


async def test_a_client_with_strict_verification_connects(made: Path) -> None:
    files = (made / name for name in ("ca.pem", "server-cert.pem", "server-key.pem"))
    server = ApiServer(MemoryNode(), made / "nothing.sock", ManualClock(), counting_ids())
    endpoint = TcpEndpoint(ADDRESS, 0, server_context(*files))
    trusted = ssl.create_default_context(cafile=str(made / "ca.pem"))
    trusted.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    trusted.load_cert_chain(made / "cert.pem", made / "key.pem")
    async with (
        server.serving(made / "stackd.sock", [endpoint]) as (port,),
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=trusted)) as session,
        session.get(f"https://{ADDRESS}:{port}/_ping") as answer,
    ):
        assert (answer.status, await answer.text()) == (200, "OK")
