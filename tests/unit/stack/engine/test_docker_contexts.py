"""Contexts of Docker's client: which one is used, and its endpoint.

`tests/compat/test_contexts.py` compares the same choices with the stock client.
"""

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest

from stack.engine.docker_contexts import context_names
from stack.engine.endpoint import DOCKER_SOCKET, Endpoint, find_address, find_endpoint
from stack.errors import UsageError
from tests.support.docker_contexts import use_context, write_context

HOST = "unix:///host.sock"


@pytest.fixture
def docker(tmp_path: Path) -> Path:
    """A configuration directory with the contexts one, two and three; one is the current."""
    for name in ("one", "two", "three"):
        write_context(tmp_path, name, {"Host": f"unix:///{name}.sock", "SkipTLSVerify": False})
    use_context(tmp_path, "one")
    return tmp_path


def found(docker: Path, host: str | None = None, context: str = "", **variables: str) -> Endpoint:
    return find_address(host, {"DOCKER_CONFIG": str(docker), **variables}, context)


@pytest.mark.parametrize(
    ("host", "context", "variables", "socket"),
    [
        (None, "", {}, "/one.sock"),
        (None, "", {"DOCKER_CONTEXT": "two"}, "/two.sock"),
        (None, "", {"DOCKER_CONTEXT": ""}, "/one.sock"),
        (None, "", {"DOCKER_CONTEXT": "two", "DOCKER_HOST": HOST}, "/host.sock"),
        (None, "", {"DOCKER_HOST": HOST}, "/host.sock"),
        (None, "", {"DOCKER_HOST": ""}, "/one.sock"),
        (None, "three", {"DOCKER_CONTEXT": "two", "DOCKER_HOST": HOST}, "/three.sock"),
        (None, "default", {"DOCKER_HOST": HOST}, "/host.sock"),
        (None, "", {"DOCKER_CONTEXT": "default", "DOCKER_HOST": HOST}, "/host.sock"),
        ("unix:///given.sock", "", {"DOCKER_CONTEXT": "two"}, "/given.sock"),
        ("unix:///given.sock", "", {"DOCKER_HOST": HOST}, "/given.sock"),
        ("", "", {"DOCKER_HOST": HOST}, "/host.sock"),
    ],
)
def test_the_precedence_is_that_of_dockers_client(
    docker: Path, host: str | None, context: str, variables: dict[str, str], socket: str
) -> None:
    assert found(docker, host, context, **variables) == Endpoint("unix", socket)


@pytest.mark.parametrize(
    ("host", "context", "variables"),
    [
        (None, "default", {}),
        (None, "", {"DOCKER_CONTEXT": "default"}),
        ("", "", {}),
    ],
)
def test_the_default_context_is_the_local_engine(
    docker: Path, host: str | None, context: str, variables: dict[str, str], tmp_path: Path
) -> None:
    here = find_address(None, {"HOME": str(tmp_path / "nothing")})
    assert found(docker, host, context, **variables) == here


@pytest.mark.parametrize(
    "config",
    [None, "", "{}", '{"currentContext": ""}', '{"currentContext": null}', '{"currentContext": "default"}'],
)  # fmt: skip
def test_without_a_current_context_the_local_engine_is_used(
    tmp_path: Path, config: str | None
) -> None:
    here = find_address(None, {"HOME": str(tmp_path / "nothing")})
    assert here.scheme == "unix"
    if config is not None:
        (tmp_path / "config.json").write_text(config)
    assert found(tmp_path) == here


def test_the_configuration_is_in_the_home_directory_by_default(tmp_path: Path) -> None:
    (tmp_path / ".docker").mkdir()
    write_context(tmp_path / ".docker", "one", {"Host": "unix:///one.sock"})
    use_context(tmp_path / ".docker", "one")
    for config in ({}, {"DOCKER_CONFIG": ""}):
        assert find_address(None, {"HOME": str(tmp_path), **config}).address == "/one.sock"


def test_member_names_are_case_insensitive(tmp_path: Path) -> None:
    (tmp_path / "config.json").write_text('{"currentContext": "x", "currentcontext": "one"}')
    meta = write_context(tmp_path, "one", None)
    meta.write_text('{"name": "one", "endpoints": {"docker": {"host": "unix:///one.sock"}}}')
    assert found(tmp_path).address == "/one.sock"


def test_host_and_context_together_are_rejected(docker: Path) -> None:
    for host in (HOST, ""):
        with pytest.raises(UsageError, match="cannot specify both --host and --context"):
            found(docker, host, "two")


@pytest.mark.parametrize("source", ["--context", "DOCKER_CONTEXT", "currentContext"])
def test_an_unknown_context_is_an_error(docker: Path, source: str) -> None:
    variables = {"DOCKER_CONTEXT": "none"} if source == "DOCKER_CONTEXT" else {}
    if source == "currentContext":
        use_context(docker, "none")
    with pytest.raises(UsageError) as caught:
        found(docker, None, "none" if source == "--context" else "", **variables)
    assert str(caught.value) == (
        f"context 'none' not found in {docker}/contexts: 'docker context ls' lists the contexts"
    )
    notes = getattr(caught.value, "__notes__", [])
    if source == "--context":
        assert notes == []
    else:
        assert source in notes[0]
        assert "--context default" in notes[0]
    assert found(docker, HOST, **variables).address == "/host.sock", "it is not followed"


@pytest.mark.parametrize("config", ["{", "[]", '{"currentContext": 5}', "[" * 100_000, "\xff"])
def test_an_invalid_configuration_does_not_lead_to_another_cluster(
    tmp_path: Path, config: str
) -> None:
    (tmp_path / "config.json").write_text(config, encoding="latin-1")
    with pytest.raises(
        UsageError, match=r"config\.json: cannot read the current context: .*--context"
    ):
        found(tmp_path)
    assert found(tmp_path, HOST).address == "/host.sock"
    assert found(tmp_path, DOCKER_HOST=HOST).address == "/host.sock"
    assert found(tmp_path, context="default").scheme == "unix"


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("{", "Expecting"),
        ("{}", "no endpoint for Docker"),
        ('{"Endpoints": {}}', "no endpoint for Docker"),
        ('{"Endpoints": {"docker": "x"}}', "expected a JSON object"),
        ('{"Endpoints": {"docker": {"Host": 5}}}', "Host is not a string"),
    ],
)
def test_a_context_with_malformed_metadata_is_an_error(
    docker: Path, content: str, problem: str
) -> None:
    meta = docker / "contexts/meta" / hashlib.sha256(b"one").hexdigest() / "meta.json"
    meta.write_text(content)
    with pytest.raises(UsageError, match=f"context 'one' is invalid: .*{problem}"):
        found(docker)


def test_an_invalid_host_in_a_context_is_an_error(docker: Path) -> None:
    write_context(docker, "pipe", {"Host": "npipe:////./pipe/docker_engine"})
    with pytest.raises(UsageError, match="invalid host 'npipe:"):
        found(docker, context="pipe")


CA = Path("/nonexistent")


@pytest.mark.parametrize(
    ("endpoint", "has_material", "expected"),
    [
        ({"Host": "tcp://h:9"}, False, {"port": 9, "tls": False}),
        ({"Host": "tcp://h"}, False, {"port": 80, "tls": False}),
        ({"Host": "tcp://h"}, True, {"port": 443, "tls": True, "verify": True}),
        ({"Host": "https://h"}, False, {"port": 443, "tls": True, "verify": True}),
        ({"Host": "http://h:9"}, True, {"port": 9, "tls": True, "verify": True}),
        ({"Host": "tcp://h:9", "SkipTLSVerify": True}, False, {"port": 9, "tls": True, "verify": False}),
        ({"Host": "tcp://h:9", "SkipTLSVerify": True}, True, {"port": 9, "tls": True, "verify": False}),
    ],
)  # fmt: skip
def test_tls_comes_from_the_context_and_not_from_variables(
    tmp_path: Path, endpoint: dict[str, Any], has_material: bool, expected: dict[str, Any]
) -> None:
    write_context(tmp_path, "tcp", endpoint, [] if has_material else None)
    identity = hashlib.sha256(b"tcp").hexdigest()
    material = f"{tmp_path}/contexts/tls/{identity}/docker" if has_material else ""
    variables = {"DOCKER_TLS_VERIFY": "1", "DOCKER_TLS": "1", "DOCKER_CERT_PATH": "/c"}
    for environment in ({}, variables):
        one = found(tmp_path, context="tcp", **environment)
        assert (one.scheme, one.address, one.certificates) == ("tcp", "h", material)
        assert expected.items() <= one._asdict().items()


def test_ssh_and_local_sockets_are_supported(tmp_path: Path) -> None:
    write_context(tmp_path, "far", {"Host": "ssh://me@h:2222/x.sock"})
    write_context(tmp_path, "near", {"Host": ""}, [])
    assert found(tmp_path, context="far") == Endpoint("ssh", "h", 2222, user="me", path="/x.sock")
    assert found(tmp_path, context="near") == Endpoint("unix", DOCKER_SOCKET)


def test_a_deploy_token_needs_verified_tls_in_a_context_too(tmp_path: Path) -> None:
    write_context(tmp_path, "plain", {"Host": "tcp://h:9"})
    write_context(tmp_path, "skip", {"Host": "tcp://h:9", "SkipTLSVerify": True}, [])
    write_context(tmp_path, "safe", {"Host": "tcp://h:9"}, [])
    variables = {"DOCKER_CONFIG": str(tmp_path), "STACK_TOKEN": "stk_a_b"}
    for name in ("plain", "skip"):
        with pytest.raises(UsageError, match=f"not sent to h .*context '{name}'"):
            find_endpoint(None, variables, name)
    assert find_endpoint(None, variables, "safe").token == "stk_a_b"


def test_tls_files_of_a_host_are_in_the_configuration_directory(tmp_path: Path) -> None:
    variables = {"DOCKER_TLS_VERIFY": "1", "HOME": "/r"}
    assert found(tmp_path, "tcp://h", **variables).certificates == "/r/.docker"
    (tmp_path / "ca.pem").touch()
    assert found(tmp_path, "tcp://h", **variables).certificates == str(tmp_path)


def test_names_are_listed_without_unreadable_contexts(docker: Path) -> None:
    write_context(docker, "four", None).write_text("{")
    assert context_names({"DOCKER_CONFIG": str(docker)}) == ["default", "one", "three", "two"]
    assert context_names({"DOCKER_CONFIG": str(docker / "none")}) == ["default"]
    assert json.loads((docker / "config.json").read_text()) == {"currentContext": "one"}
