"""A running API takes over replaced TLS files, and keeps the earlier ones if they are unusable."""

import asyncio
import shutil
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_files import RETRY_NS, TlsFiles
from cluster.daemon.node_metrics import NodeMetrics
from cluster.daemon.settings.config import DaemonConfig
from cluster.daemon.settings.options import config_of
from cluster.metrics.page import MetricsPage
from cluster.model.units import Timestamp
from cluster.runtime.clock import SystemClock
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.captured_logs import captured_logs
from tests.support.manual_clock import START
from tests.unit.cluster.api.documented_certificates import ADDRESS, make_as_documented
from tools.lab.host import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")

SIGN = "openssl x509 -req -CA ca.pem -CAkey ca-key.pem -in server.csr -extfile server.ext"
RENEW = f"{SIGN} -days 700 -out server-cert.pem"


class Manager:
    """The files of the installation page, and an API that serves with them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        names = ("ca.pem", "server-cert.pem", "server-key.pem")
        self.files = TlsFiles(*(directory / name for name in names))
        self.client = self.client_with("cert.pem", "key.pem")
        self._port = 0

    def client_with(self, certificate: str, key: str) -> ssl.SSLContext:
        client = ssl.create_default_context(cafile=str(self.directory / "ca.pem"))
        client.load_cert_chain(self.directory / certificate, self.directory / key)
        return client

    def type(self, script: str) -> None:
        subprocess.run(["sh", "-ec", script], cwd=self.directory, check=True, capture_output=True)

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        server = ApiServer(MemoryNode(), self.directory / "no.sock", SystemClock(), counting_ids())
        endpoint = TcpEndpoint(ADDRESS, 0, self.files)
        async with server.serving(self.directory / "stackd.sock", [endpoint]) as (self._port,):
            yield

    async def ping(self, client: ssl.SSLContext | None = None) -> str:
        """Return the serial number of the server's certificate, or "" if it refuses the client."""
        reader, writer = await asyncio.open_connection(
            ADDRESS, self._port, ssl=client or self.client
        )
        try:
            serial = writer.get_extra_info("peercert")["serialNumber"]
            writer.write(b"GET /_ping HTTP/1.1\r\nHost: manager\r\n\r\n")
            return serial if b"200 OK" in await reader.readline() else ""
        except OSError:
            return ""
        finally:
            writer.transport.abort()


@pytest.fixture
async def manager(tmp_path: Path) -> Manager:
    await make_as_documented(tmp_path, ADDRESS)
    return Manager(tmp_path)


async def test_only_usable_files_replace_those_in_use(manager: Manager) -> None:
    manager.type("mkdir good; cp ca.pem server-cert.pem server-key.pem good")
    damages = {
        "truncate -s 300 server-cert.pem": "not a valid certificate",
        "head -c 300 ca.pem >>server-cert.pem": "not a valid certificate",
        "cp key.pem server-key.pem": "not a valid certificate",
        "openssl pkey -in good/server-key.pem -aes128 -passout pass:x -out server-key.pem": "key",
        "rm server-key.pem": "No such file",
        ": >ca.pem": "cannot load the CA's certificates",
        f"{SIGN} -days 0 -out server-cert.pem": "has expired",
    }
    async with manager.serving():
        first = await manager.ping()
        assert first
        for damage, reason in damages.items():
            manager.type(f"cp good/* .; {damage}")
            with captured_logs() as logs:
                assert [await manager.ping(), await manager.ping()] == [first, first], damage
            (refusal,) = (one for one in logs if "TLS files" in one["event"])
            assert reason in refusal["error"]
        manager.type(RENEW)
        assert await manager.ping() not in ("", first)


async def test_a_revoked_certificate_is_refused_and_no_wrong_list_changes_that(
    manager: Manager,
) -> None:
    page = (ROOT / "docs/reference/installation.md").read_text()
    revoke = page.partition("<!-- revocation -->\n```sh\n")[2].partition("```")[0]
    sign = "openssl x509 -req -CA ca.pem -CAkey ca-key.pem -in alice.csr -extfile alice.ext"
    manager.type(f"{sign} -out first.pem; {sign} -out last.pem")
    manager.type(revoke.replace("cert.pem", "first.pem"))
    names = {"cacert": "ca", "cert": "server-cert", "key": "server-key", "crl": "crl"}
    options = {f"--tls{one}": (f"{manager.directory}/{name}.pem",) for one, name in names.items()}
    (endpoint,) = config_of({"--host": (f"tcp://{ADDRESS}",), **options}).tcp
    assert isinstance(endpoint.context, TlsFiles)
    manager.files = endpoint.context
    clients = [manager.client_with(f"{name}.pem", "key.pem") for name in ("first", "cert", "last")]

    async def accepted() -> list[bool]:
        return [bool(await manager.ping(client)) for client in clients]

    (manager.directory / "other").mkdir()
    await make_as_documented(manager.directory / "other", ADDRESS)
    expire = "-crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z"
    damages = {
        ": >crl.pem": "no revocation list",
        "truncate -s 200 crl.pem": "cannot load the revocation list",
        "cat other/ca.pem >>crl.pem": "has a certificate",
        f"cd other; {revoke} cp crl.pem ..": "not signed by a CA",
        f"openssl ca -config crl.cnf -cert ca.pem -keyfile ca-key.pem -gencrl {expire} >crl.pem": (
            "has expired"
        ),
    }
    async with manager.serving():
        assert await accepted() == [False, True, True]
        manager.type(f"{revoke} cp crl.pem good.pem")
        assert await accepted() == [False, False, True]
        for damage, reason in damages.items():
            manager.type(f"cp good.pem crl.pem; {damage}")
            with captured_logs() as logs:
                assert await accepted() == [False, False, True], damage
            (refusal,) = (one for one in logs if "TLS files" in one["event"])
            assert reason in refusal["error"]


async def test_the_metric_follows_a_renewal_without_any_connection(manager: Manager) -> None:
    config = DaemonConfig(tcp=(TcpEndpoint(ADDRESS, 0, manager.files),))
    metrics = NodeMetrics(config, SystemClock())

    async def expiry_s() -> float:
        page = MetricsPage()
        await metrics.add(page, None)
        return float(page.text().partition(b'{certificate="api"} ')[2].split()[0])

    before = await expiry_s()
    manager.type(RENEW)
    assert await expiry_s() > before


def test_files_are_read_again_after_a_passing_failure(
    manager: Manager, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: Path) -> str:
        raise OSError("Too many open files")

    before = manager.files.refresh(START)
    manager.type(RENEW)
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_text", fail)
        assert manager.files.refresh(START) is before
    assert manager.files.refresh(Timestamp(START + RETRY_NS)).expires_at > before.expires_at
