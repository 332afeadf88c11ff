"""The client refuses a manager or a cluster that is too old, before it changes anything."""

import json

import pytest

from stack.cli.main import run
from stack.engine_api.proxy import SERVICE, STACK
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.stack.engine_server import EngineServer, serving


@pytest.fixture
def engine():
    """A manager of 0.7.0, which names its release only in /version."""
    server = EngineServer()
    server.headers = {"Swarm": "active/manager"}
    server.components = [{"Name": "stackd", "Version": "0.7.0"}]
    server.audit = []
    server.nodes[0]["Description"]["StackdVersion"] = "0.7.0"
    return server


@pytest.fixture
def stack(engine, tmp_path, capsys):
    with serving(engine, tmp_path) as host:
        yield lambda *words: (run(["-H", host, *map(str, words)]), capsys.readouterr().err)


def add_node(engine, version, state="ready", **more):
    description = {"Hostname": "beta", "StackdVersion": version}
    status = {"State": state}
    engine.nodes.append(
        {"ID": "node2", "Spec": {}, "Description": description, "Status": status, **more}
    )


def package(directory, version):
    release = {"version": version, "architecture": "x86_64", "glibc": "2.28"}
    (directory / "package").mkdir()
    (directory / "package/CONTENTS").write_text("")
    (directory / "package/release.json").write_text(
        json.dumps(release | {"format": 4, "code": "c"})
    )
    return directory / "package"


@pytest.mark.parametrize("version", ["0.6.0", "0.1.1.dev1685+g1492e12b", None])
def test_an_older_manager_is_refused_with_the_way_forward(engine, stack, version):
    engine.components = [{"Name": "stackd", "Version": version}] if version else []
    code, errors = stack("network", "create", "front")
    assert code == 1
    assert f"has {version or 'an early release'}, but 0.7.0 or newer" in errors
    assert "install the client of 0.7.0" in errors
    assert not engine.networks


def test_the_version_of_an_older_manager_is_shown(engine, stack):
    engine.components = [{"Name": "stackd", "Version": "0.6.0"}]
    assert stack("version") == (0, "")


@pytest.mark.parametrize("is_swarm", [False, True])
def test_the_last_release_and_docker_swarm_are_served(engine, stack, is_swarm):
    if is_swarm:
        engine.components = []
        engine.audit = None
    assert stack("network", "create", "front")[0] == 0
    assert engine.networks


@pytest.mark.parametrize("options", [(), ("--dry-run",), ("--skip", "node2")])
def test_an_upgrade_does_not_begin_with_an_older_node(engine, stack, options):
    add_node(engine, "0.5.0", "down", ManagerStatus={"Reachability": "unreachable"})
    code, errors = stack("cluster", "upgrade", *options)
    assert code == 1
    assert "nothing was changed, as beta has 0.5.0" in errors


def test_an_upgrade_does_not_begin_with_a_proxy_that_would_get_nothing(engine, stack):
    spec = {"Name": SERVICE, "Labels": {NAMESPACE_LABEL: STACK}, "TaskTemplate": {}}
    engine.services["s1"] = {"ID": "s1", "Version": {"Index": 1}, "Spec": spec}
    code, errors = stack("cluster", "upgrade")
    assert code == 1
    assert "nothing was changed" in errors
    assert "stack proxy up" in errors


def test_a_package_before_the_oldest_release_is_refused(stack, tmp_path):
    code, errors = stack("cluster", "upgrade", "--package", package(tmp_path, "0.6.0"))
    assert code == 2
    assert "has 0.6.0, but 0.7.0 or newer" in errors


def test_workers_do_not_go_back_without_a_manager(engine, stack, tmp_path):
    engine.cluster["StackyardRelease"] = "0.8.0"
    add_node(engine, "0.8.0")
    older = package(tmp_path, "0.7.0")
    code, errors = stack("cluster", "upgrade", "--package", older, "--skip", "node1")
    assert code == 1
    assert "cannot take only workers back to 0.7.0" in errors


def test_an_older_client_does_not_go_back_by_accident(engine, stack):
    add_node(engine, "9.0.0")
    code, errors = stack("cluster", "upgrade")
    assert code == 1
    assert "node beta runs 9.0.0, which is newer than this command" in errors
