"""How Docker's client is called for a build."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from stack.compose.builds import Build
from stack.deploy.build import build_images
from stack.engine.endpoint import Endpoint
from stack.errors import UsageError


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
    build = Build(service="web", image="shop-web", context=str(tmp_path), environment=of_project)
    assert build_images([build], Endpoint("unix", "/run/docker.sock"), print) == ["shop-web"]
    given = dict(line.split("=", 1) for line in (tmp_path / "buildx").read_text().splitlines())
    assert given["TOKEN"] == "of .env"
    assert {name: given.get(name) for name in of_cluster} == {
        **dict.fromkeys(of_cluster),
        "DOCKER_HOST": "unix:///run/docker.sock",
    }


def test_a_variable_that_no_program_can_have_is_an_error_without_its_value() -> None:
    build = Build(service="web", image="shop-web", context=".", environment={"A": "canary\0"})
    with pytest.raises(UsageError, match=r"services\.web\.build: cannot start docker") as raised:
        build_images([build], Endpoint("unix", "/nowhere"), print)
    assert "canary" not in str(raised.value)
