"""An unauthenticated client costs little memory on every port, whatever it sends.

The servers run in a process of their own (`tests.support.open_ports`). With ``-s`` the test prints
the measurements that docs/design/api.md rounds.
"""

import json
import os
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import pytest
from dnslib import DNSRecord

from cluster.rpc.settings import HEARTBEAT_SERVER_NAME, JOIN_SERVER_NAME, MANAGER_SERVER_NAME
from cluster.rpc.tls_context import unverified_client_context
from tests.support.open_ports import HOST, SHARED_BYTES
from tools.lab.cluster import wait_for

KIB = 1024
CONNECTIONS = 100
PLAIN_KIB = 24
TLS_KIB = 64
GRPC_KIB = 100
SPARE_FILES = 10  # which gRPC opens on first use
MAIN_CASES = {
    "tokens: body",
    "tokens: endless head",
    "metrics: upgrade",
    "api: upgrade",
    "registry: endless head",
    "relay: endless head",
    "nodes: long request to join",
    f"nodes: long hello to {MANAGER_SERVER_NAME}",
    "dns: long query",
}
"""At least one case for each port; the others are variants."""


class Servers(NamedTuple):
    process: subprocess.Popen[str]
    ports: dict[str, int]

    def open_files(self) -> int:
        return len(list(Path(f"/proc/{self.process.pid}/fd").iterdir()))

    def allocated_bytes(self) -> int:
        assert self.process.stdin
        assert self.process.stdout
        print(file=self.process.stdin, flush=True)
        return int(self.process.stdout.readline())

    def highest_bytes(self) -> int:
        """Return the highest of the measurements that are taken until the servers have become idle."""
        seen = [self.allocated_bytes()]
        while len(seen) < 4 or max(seen[-4:]) - min(seen[-4:]) > 16 * KIB:
            time.sleep(0.02)
            seen.append(self.allocated_bytes())
        return max(seen)


class Case(NamedTuple):
    """What each client sends, after a handshake with the `server_name` if there is one."""

    port: str
    data: bytes
    most_kib: int
    server_name: str = ""


def client_hello(server_name: str) -> bytes:
    outgoing = ssl.MemoryBIO()
    tls = unverified_client_context().wrap_bio(ssl.MemoryBIO(), outgoing, False, server_name)
    with suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    return outgoing.read()


def announcing_more(hello: bytes) -> bytes:
    """Return a ClientHello whose header says that it has 128 KiB."""
    return hello[:6] + (128 * KIB).to_bytes(3, "big") + hello[9:]


def cases() -> Iterator[object]:
    head = b"POST /containers/x/attach HTTP/1.1\r\nHost: d\r\n"
    body = b"Content-Length: 1048576\r\n\r\n" + bytes(1048575)
    requests = {
        "nothing": b"",
        "body": head + body,
        "upgrade": head + b"Connection: Upgrade\r\nUpgrade: tcp\r\n" + body,
        "chunks": head + b"Transfer-Encoding: chunked\r\n\r\n" + b"1\r\na\r\n" * 50_000,
        "unfinished head": head + b"Long: " + b"a" * 31_000,
        "long head": head + b"Long: " + b"a" * 31_000 + b"\r\n" + body,
        "endless head": head + b"Long: " + b"a" * 250_000,
        "many lines": head + b"".join(b"h%d: value\r\n" % n for n in range(120)) + body,
        "unread pages": b"GET /ui/components.js HTTP/1.1\r\nHost: d\r\n\r\n" * 2000,
    }
    many_fields = head + b"".join(b"h%d: %b\r\n" % (n, b"a" * 8000) for n in range(100))
    found = {}
    for name, data in requests.items():
        found[f"tokens: {name}"] = Case("tokens", data, TLS_KIB, "manager")
    for name in ("upgrade", "endless head"):
        found[f"metrics: {name}"] = Case("metrics", requests[name], PLAIN_KIB)
    scrapes = b"GET /metrics HTTP/1.1\r\nHost: d\r\n\r\n" * 2000
    found["metrics: unread"] = Case("metrics", scrapes, PLAIN_KIB)
    for name in ("upgrade", "unread pages"):
        found[f"api: {name}"] = Case("api", requests[name], TLS_KIB, "manager")
    for port in ("registry", "relay"):
        found[f"{port}: endless head"] = Case(port, many_fields, PLAIN_KIB)
    for port, name, most_kib in (
        ("tokens", "manager", TLS_KIB),
        ("nodes", JOIN_SERVER_NAME, TLS_KIB),
        ("nodes", HEARTBEAT_SERVER_NAME, TLS_KIB),
        ("nodes", MANAGER_SERVER_NAME, GRPC_KIB),
    ):
        hello = client_hello(name)
        found[f"{port}: half a handshake with {name}"] = Case(port, hello, most_kib)
        found[f"{port}: long hello to {name}"] = Case(port, announcing_more(hello), most_kib)
    frame = (64 * KIB).to_bytes(4, "big") + bytes(63 * KIB)
    found["nodes: long request to join"] = Case("nodes", frame, TLS_KIB, JOIN_SERVER_NAME)
    query = bytes(DNSRecord.question("web", qclass="CH").pack())
    found["dns: long query"] = Case("dns", b"\xff\xff" + bytes(65_000), PLAIN_KIB)
    found["dns: unread"] = Case("dns", (len(query).to_bytes(2, "big") + query) * 20_000, PLAIN_KIB)
    further = pytest.mark.variant(of="test_an_unauthenticated_connection_costs_little")
    assert found.keys() >= MAIN_CASES
    for name, case in found.items():
        yield pytest.param(case, id=name, marks=() if name in MAIN_CASES else further)


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    directory = tmp_path_factory.mktemp("ports")
    with subprocess.Popen(
        [sys.executable, "-m", "tests.support.open_ports", str(directory)],
        env={**os.environ, "PYTHONMALLOC": "malloc"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout
        try:
            yield Servers(process, json.loads(process.stdout.readline()))
        finally:
            process.kill()


def connect(servers: Servers, case: Case, number: int) -> socket.socket:
    """Open a connection, and send as much of the data as the server takes without delay."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, KIB)
    connection.settimeout(60)
    connection.bind((f"127.0.0.{1 + number % 10}", 0))  # DNS takes few from each address
    connection.connect((HOST, servers.ports[case.port]))
    if case.server_name:
        context = unverified_client_context()
        connection = context.wrap_socket(connection, server_hostname=case.server_name)
    connection.setblocking(False)
    with suppress(OSError):
        connection.sendall(case.data)
    return connection


@pytest.mark.parametrize("case", list(cases()))
def test_an_unauthenticated_connection_costs_little(servers: Servers, case: Case) -> None:
    files = servers.open_files()
    before = servers.allocated_bytes()
    with ExitStack() as opened:
        for number in range(CONNECTIONS):
            opened.enter_context(connect(servers, case, number))
        highest = servers.highest_bytes()
    wait_for("the connections to end", lambda: servers.open_files() <= files + SPARE_FILES)
    print(f"{(highest - before) // CONNECTIONS // KIB} KiB for each connection")
    assert highest - before <= CONNECTIONS * case.most_kib * KIB + SHARED_BYTES
