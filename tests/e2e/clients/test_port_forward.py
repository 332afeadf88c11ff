"""`stack port-forward` brings private ports to a machine that is no node."""

import os
import re
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from cluster.network.kernel.namespaces import inside
from tools.lab.cluster import MANAGER, Cluster, idle, lean, wait_for
from tools.lab.host import ROOT, environment
from tools.lab.programs import tool
from tools.support.ssh_server import ssh_server
from tools.workloads.tcp_manager import PORT, accepting_tokens

BIN = ROOT / ".venv/bin"
ECHO = """
import socket, sys
server = socket.create_server((sys.argv[1] or socket.gethostname(), 7))
while True:
    with server.accept()[0] as client:
        while data := client.recv(65536):
            client.sendall(data)
        client.sendall(b"end")
"""


@contextmanager
def forwarding(service: str, port: int, **variables: str) -> Iterator[int]:
    """Run the command, and yield its local port."""
    command = [BIN / "stack", "port-forward", service, f"0:{port}"]
    env = {**environment(), **variables}
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield int(re.findall(r"127\.0\.0\.1:(\d+)", process.stdout.readline())[0])
        finally:
            process.terminate()


def echoed(port: int, data: bytes) -> bytes:
    """Send data while reading, close that direction, and return all that comes back."""
    with (
        socket.create_connection(("127.0.0.1", port), 120) as opened,
        opened.makefile("rb") as file,
        ThreadPoolExecutor() as pool,
    ):
        reading = pool.submit(file.read)
        opened.sendall(data)
        opened.shutdown(socket.SHUT_WR)
        return reading.result()


def test_psql_and_pg_dump_reach_a_private_database_over_ssh(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.load_images("guestbook")
    db = {
        "image": "stackyard/postgres:1",
        "environment": {"POSTGRES_PASSWORD": "for-the-test"},
        "deploy": {"placement": {"constraints": ["node.hostname==h3"]}},
    }
    cluster.deploy("shop", {"db": db})
    login = {
        "PATH": f"{BIN}:/usr/bin:/bin",
        "DOCKER_HOST": f"unix://{cluster.lab.host(MANAGER).stackd_socket}",
    }
    libraries = tool("psql") / "usr/lib"
    env = {"PGPASSWORD": "for-the-test", "LD_LIBRARY_PATH": ":".join(map(str, libraries.iterdir()))}
    wait_for(
        "the database", lambda: "ready to accept" in cluster.stack("logs", "db").stdout, pause_s=1
    )
    with (
        cluster.unchanged("shop_db"),
        ssh_server(tmp_path / "ssh", login) as url,
        forwarding("db", 5432, DOCKER_HOST=url, PATH=f"{tmp_path}/ssh/bin:/usr/bin:/bin") as port,
    ):

        def client(name: str, *words: str) -> str:
            address = f"postgresql://postgres@127.0.0.1:{port}"
            command = [libraries / "postgresql/15/bin" / name, *words, address]
            return subprocess.check_output(command, env=env, text=True, timeout=120)

        table = "create table t as select 'row ' || generate_series(1, 200000)"
        assert client("psql", "-c", table) == "SELECT 200000\n"
        assert client("pg_dump").count("\nrow ") == 200_000
    assert re.search(
        "port-forward.*port 5432 on h3", cluster.stack("audit", "--stack", "shop").stdout
    )


def test_a_token_with_exec_reaches_only_its_tasks_also_after_a_restart(cluster: Cluster) -> None:
    def echo(address: str, node: str) -> dict[str, object]:
        service = idle(placement={"constraints": [f"node.hostname=={node}"]})
        return {**service, "command": ["python3", "-c", ECHO, address], "stop_signal": "SIGKILL"}

    services = {"near": echo("", "h1"), "far": echo("127.0.0.1", "h3"), "open": lean()}
    cluster.deploy("shop", services)
    assert "its node's network" in cluster.stack("port-forward", "open", "0:7", code=1).stderr
    assert "No such container" in cluster.stack("port-forward", "nothing", "0:7", code=1).stderr
    with accepting_tokens(cluster) as certificates, inside(cluster.lab.host(2).label):

        def token(name: str, *options: str) -> dict[str, str]:
            made = cluster.stack("token", "create", name, "--expires", "1d", *options)
            return {"STACK_TOKEN": made.stdout.strip()}

        command = ("port-forward", cluster.containers("shop_far")[0].id, "0:7")
        plain, other = token("a", "--stack", "shop"), token("b", "--stack", "x", "--allow", "exec")
        assert "--allow exec" in cluster.stack(*command, env=plain, code=1).stderr
        assert "No such container" in cluster.stack(*command, env=other, code=1).stderr
        variables = {
            **token("c", "--stack", "shop", "--allow", "exec"),
            "DOCKER_HOST": f"tcp://{cluster.address(MANAGER)}:{PORT}",
            "DOCKER_TLS_VERIFY": "1",
            "DOCKER_CERT_PATH": str(certificates),
        }
        data = os.urandom(20 << 20)
        for name in ("near", "far"):
            with forwarding(name, 7, **variables) as port:
                wait_for("the server", lambda: echoed(port, b"") == b"end")
                is_whole = echoed(port, data) == data + b"end"
                assert is_whole
                cluster.stack("stop", f"shop_{name}", env=plain)
                assert echoed(port, b"") == b""
                cluster.stack("start", "--stable", "0", f"shop_{name}", env=plain)
                wait_for("the new task", lambda: echoed(port, b"") == b"end")
