"""The modules that real daemons load, from their start until tasks run."""

import re
import tempfile
import time
from importlib.util import find_spec
from pathlib import Path

import pytest

from cluster.daemon.quick_imports import UNUSED
from tests.support.lab import Lab

OF_MANAGERS = ("cluster.daemon.manager_role", "cluster.dispatcher.dispatcher", "cluster.raft.core")
SERVICE = {
    "Name": "web",
    "TaskTemplate": {
        "ContainerSpec": {"Image": "stackyard/hello:1"},
        "Networks": [{"Target": "front"}],
    },
    "Mode": {"Global": {}},
    "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
}


def loaded_of(log: Path, names: tuple[str, ...]) -> set[str]:
    """Those of the modules whose code has run, by what `PYTHONVERBOSE` prints."""
    files = set(re.findall(r"# code object from '?([^'\n]+)", log.read_text()))
    specs = [find_spec(name) for name in names]
    return {spec.name for spec in specs if spec and files & {spec.origin, spec.cached}}


def test_daemons_run_tasks_without_the_modules_that_they_put_off(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with (
        tempfile.TemporaryDirectory(prefix="sy-it-", dir="/var/tmp") as folder,
        Lab(state=Path(folder) / "lab") as lab,
    ):
        lab.up(2)
        manager, worker = lab.hosts()
        with monkeypatch.context() as patched:
            patched.setenv("PYTHONVERBOSE", "1")
            for host in (manager, worker):
                lab.kill_netd(host.index)
                lab.start_netd(host.index)
                lab.start_stackd(host.index)
        assert loaded_of(worker.log("stackd"), ("docker",)), "no deployment waits for the SDK"

        init = {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": manager.address, "Spec": {}}
        lab.stackd(1, "POST", "/swarm/init", init)
        token = lab.stackd(1, "GET", "/swarm")["JoinTokens"]["Worker"]
        join = {"RemoteAddrs": [f"{manager.address}:2377"], "JoinToken": token}
        lab.stackd(2, "POST", "/swarm/join", join)
        lab.stackd(1, "POST", "/networks/create", {"Name": "front", "Driver": "overlay"})
        lab.stackd(1, "POST", "/services/create", SERVICE)
        while [t["Status"]["State"] for t in lab.stackd(1, "GET", "/tasks")] != ["running"] * 2:
            time.sleep(0.1)

        assert loaded_of(manager.log("stackd"), UNUSED + OF_MANAGERS) == set(OF_MANAGERS)
        assert loaded_of(worker.log("stackd"), UNUSED + OF_MANAGERS) == set()
        assert loaded_of(worker.log("netd"), (*UNUSED, "msgspec")) == {"msgspec"}
