"""The modules that the daemons import at their start."""

import subprocess
import sys

import pytest

TRACE = """
import sys
import cluster.daemon.{program}
import {process}
print(*sys.modules)
"""

NEVER = {
    "structlog",
    "rich",
    "pygments",
    "yaml",
    "jsonschema",
    "tabulate",
    "click.testing",
}
LATER = {
    "stackd_command": {
        "cluster.daemon.manager_role",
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
        ("stackd_command", "cluster.daemon.process, cluster.daemon.feature_list"),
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
