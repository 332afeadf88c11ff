"""The modules that the daemons import at their start."""

import os
import subprocess
import sys

import pytest

TRACE = """
import sys
from cluster.daemon.quick_imports import quick_imports
with quick_imports():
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
    "_decimal",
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
        ("stackd_command", "cluster.daemon.process"),
        ("netd_command", "cluster.network.netd_process"),
    ],
)
def test_a_daemon_starts_without_modules_that_it_may_not_need(program: str, process: str) -> None:
    script = TRACE.format(program=program, process=process)
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    loaded = set(done.stdout.split())
    assert process in loaded
    assert loaded & (NEVER | LATER[program]) == set()


@pytest.mark.parametrize("before", [None, "/etc/roots.pem"])
def test_root_certificates_are_not_loaded_at_the_start(before: str | None) -> None:
    script = """
import gc, os
from cluster.daemon.quick_imports import quick_imports
with quick_imports():
    from aiohttp import connector
    assert not gc.isenabled()
assert gc.isenabled()
print(connector._SSL_CONTEXT_VERIFIED.cert_store_stats()["x509"], os.environ.get("SSL_CERT_FILE"))
"""
    environment = {k: v for k, v in os.environ.items() if k != "SSL_CERT_FILE"}
    if before is not None:
        environment["SSL_CERT_FILE"] = before
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True, env=environment
    )
    assert done.stdout == f"0 {before}\n"
