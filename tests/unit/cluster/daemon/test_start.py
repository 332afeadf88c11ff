"""The modules that the daemons import at their start."""

import asyncio
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.cluster.api.api_client import client_of

TRACE = """
import sys
import cluster.daemon.{program}
import {process}
print(*sys.modules)
"""

OF_MANAGERS = re.compile(r"cluster\.features\.\w+\.(?:feature|routes|leader|findings|admission)\b")
NEVER = {
    "structlog",
    "rich",
    "pygments",
    "yaml",
    "jsonschema",
    "tabulate",
    "prometheus_client",
    "click.testing",
}
LATER = {
    "stackd_command": {
        "cluster.daemon.feature_list",
        "cluster.daemon.roles.manager_role",
        "cluster.features.volumes.rules",
        "cluster.replication.storage",
        "cluster.raft.core",
    },
    "netd_command": {
        "docker",
        "requests",
        "grpc",
        "aiohttp",
        "cryptography",
        "cluster.daemon.process",
    },
}


@pytest.mark.parametrize(
    ("program", "process"),
    [
        ("stackd_command", "cluster.daemon.process, cluster.daemon.node_setup_list"),
        ("netd_command", "cluster.network.netd_process"),
    ],
)
def test_a_daemon_starts_without_modules_that_it_may_not_need(program: str, process: str) -> None:
    script = TRACE.format(program=program, process=process)
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    loaded = set(done.stdout.split())
    assert set(process.split(", ")) <= loaded
    assert loaded & (NEVER | LATER[program]) == set()


@pytest.mark.slow
async def test_a_node_that_is_no_manager_loads_features_only_for_their_routes(
    tmp_path: Path,
) -> None:
    socket = tmp_path / "s.sock"
    imports = tmp_path / "imports"
    with imports.open("w") as stderr:
        daemon = await asyncio.create_subprocess_exec(
            *(sys.executable, "-X", "importtime", "-m", "cluster.daemon.main"),
            *("--state-dir", tmp_path / "state", "--run-dir", tmp_path / "run", "--socket", socket),
            *("--engine", f"unix://{tmp_path}/none", "--network-socket", tmp_path / "none"),
            stderr=stderr,
        )
    try:
        async with asyncio.timeout(120), client_of(socket) as api:
            while not socket.is_socket():
                assert daemon.returncode is None, imports.read_text()
                await asyncio.sleep(0.05)
            for path in ("/info", "/containers/json", "/images/json", "/services", "/metrics"):
                await api("GET", path)
            assert OF_MANAGERS.findall(imports.read_text()) == []
            assert await api("GET", "/stackyard/volumes") == await api("GET", "/services")
            assert "cluster.features.volumes.routes" in OF_MANAGERS.findall(imports.read_text())
            assert (await api("GET", "/stackyard/unknown"))[0] == 404
            assert "cluster.features.proxy.issuer" in imports.read_text()
            assert "josepy" not in imports.read_text(), "only an order needs it"
    finally:
        daemon.terminate()
        await daemon.wait()
