"""How Docker's client is called for a build."""

import os
from contextlib import nullcontext
from pathlib import Path

import pytest

from stack.compose.builds import Build
from stack.deploy.building.build import build_images
from stack.deploy.building.build_connection import client_environment
from stack.deploy.building.builder_output import TakeOutput, print_at_once
from stack.engine.endpoint import Endpoint
from stack.errors import UsageError
from tests.support.docker_contexts import use_context, write_context


def printed(_build: Build) -> nullcontext[TakeOutput]:
    return nullcontext(print_at_once)


def test_a_build_uses_the_local_engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = tmp_path / "docker"
    program.write_text(f'#!/bin/sh\nenv >"{tmp_path}/$1"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    of_cluster = {
        "DOCKER_HOST": "tcp://10.0.0.1:2376",
        "DOCKER_CONTEXT": "far",
        "DOCKER_TLS": "1",
        "DOCKER_TLS_VERIFY": "1",
        "DOCKER_CERT_PATH": "/certificates",
    }
    for name, value in of_cluster.items():
        monkeypatch.setenv(name, value)
    of_project = {**of_cluster, "TOKEN": "of .env"}
    build = Build(
        service="web",
        image="shop-web",
        context=str(tmp_path),
        dockerfile="Dockerfile",
        environment=of_project,
    )
    build_images([build], Endpoint("unix", "/run/docker.sock"), print, printed)
    given = dict(line.split("=", 1) for line in (tmp_path / "buildx").read_text().splitlines())
    assert given["TOKEN"] == "of .env"
    assert {name: given.get(name) for name in of_cluster} == {
        **dict.fromkeys(of_cluster),
        "DOCKER_HOST": "unix:///run/docker.sock",
    }


def test_a_variable_that_no_program_can_have_is_an_error_without_its_value() -> None:
    build = Build(service="web", image="shop-web", context=".", environment={"A": "canary\0"})
    with pytest.raises(UsageError, match=r"services\.web\.build: cannot start docker") as raised:
        build_images([build], Endpoint("unix", "/nowhere"), print, printed)
    assert "canary" not in str(raised.value)


@pytest.mark.parametrize(
    ("socket", "builder", "variables", "is_kept"),
    [
        ("/desktop", "", {}, True),
        ("/desktop", "mine", {"DOCKER_HOST": "ssh://cluster"}, True),
        ("/desktop", "", {"DOCKER_HOST": "unix:///desktop"}, False),
        ("/desktop", "default", {}, False),
        ("/desktop", "", {"BUILDX_BUILDER": "default"}, False),
        ("/other", "", {}, False),
    ],
)
def test_a_build_keeps_the_context_of_its_engine(
    tmp_path: Path, socket: str, builder: str, variables: dict[str, str], is_kept: bool
) -> None:
    write_context(tmp_path, "desktop", {"Host": "unix:///desktop"})
    use_context(tmp_path, "desktop")
    variables = {**variables, "DOCKER_CONFIG": str(tmp_path)}
    with client_environment(Endpoint("unix", socket), builder, variables) as given:
        found = (given.get("DOCKER_CONTEXT"), given.get("DOCKER_HOST"))
    assert found == (("desktop", None) if is_kept else (None, f"unix://{socket}"))
