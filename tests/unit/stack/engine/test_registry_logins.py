"""Where registry credentials are found, and under which name."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from stack.engine.registry_logins import RegistryLogins, registry_of
from stack.errors import StackError

HUB = "https://index.docker.io/v1/"


@pytest.mark.parametrize(
    ("image", "registry"),
    [
        ("redis", HUB),
        ("team/redis:7", HUB),
        ("docker.io/library/redis", HUB),
        ("localhost/redis", "localhost"),
        ("NAS/redis", "NAS"),
        ("10.0.0.1:5000/team/web:1", "10.0.0.1:5000"),
        ("ghcr.io/team/web@sha256:0", "ghcr.io"),
    ],
)
def test_the_registry_is_taken_from_the_image_name(image: str, registry: str) -> None:
    assert registry_of(image) == registry


def logins(directory: Path, config: dict[str, Any]) -> RegistryLogins:
    (directory / "config.json").write_text(json.dumps(config))
    return RegistryLogins({"DOCKER_CONFIG": str(directory), "PATH": f"{directory}:/usr/bin:/bin"})


def decoded(text: str) -> Any:
    return json.loads(base64.urlsafe_b64decode(text)) if text else None


def helper(directory: Path, name: str, script: str) -> None:
    program = directory / f"docker-credential-{name}"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)


def test_without_a_file_there_are_no_credentials(tmp_path: Path) -> None:
    assert RegistryLogins({"HOME": str(tmp_path)}).encoded("redis") == ""


def test_an_empty_file_has_no_credentials_as_for_dockers_client(tmp_path: Path) -> None:
    (tmp_path / "config.json").write_text("\n")
    assert RegistryLogins({"DOCKER_CONFIG": str(tmp_path)}).encoded("redis") == ""


@pytest.mark.parametrize(
    ("config", "place"),
    [
        ({"auths": {"r.example": {"auth": 5}}}, r"\$\.auths\[\.\.\.\]\.auth"),
        ({"auths": {"r.example": "hush"}}, r"\$\.auths"),
        ({"credHelpers": "hush"}, r"\$\.credHelpers"),
        ({"auths": {"r.example": {"auth": "hushü"}}}, "invalid login for r.example"),
    ],
)
def test_an_invalid_file_is_named_without_its_secrets(
    tmp_path: Path, config: dict[str, Any], place: str
) -> None:
    with pytest.raises(StackError, match=place) as caught:
        logins(tmp_path, config).encoded("r.example/web")
    assert "config.json" in str(caught.value)
    assert "hush" not in str(caught.value)


def test_an_empty_entry_has_no_credentials(tmp_path: Path) -> None:
    assert logins(tmp_path, {"auths": {"r.example": None}}).encoded("r.example/web") == ""


def test_an_entry_may_be_an_address_or_a_url(tmp_path: Path) -> None:
    auth = base64.b64encode(b"a:b:c").decode()
    known = logins(tmp_path, {"auths": {"https://r.example/v2/": {"auth": auth}}})
    assert decoded(known.encoded("r.example/web")) == {
        "username": "a",
        "password": "b:c",
        "serveraddress": "r.example",
    }
    assert known.encoded("other.example/web") == ""
    with pytest.raises(StackError, match=r"invalid login for r\.example: run 'docker login"):
        logins(tmp_path, {"auths": {"r.example": {"auth": "%"}}}).encoded("r.example/web")


def test_a_credential_helper_for_the_registry_takes_precedence(tmp_path: Path) -> None:
    answer = '{"Username": "%s", "Secret": "s"}'
    helper(tmp_path, "one", f"cat >/dev/null; echo '{answer % 'one'}'")
    helper(tmp_path, "all", f"cat >/dev/null; echo '{answer % '<token>'}'")
    known = logins(tmp_path, {"credHelpers": {"r.example": "one"}, "credsStore": "all"})
    assert decoded(known.encoded("r.example/web"))["username"] == "one"
    assert decoded(known.encoded("redis")) == {"identitytoken": "s", "serveraddress": HUB}


def test_a_credential_helper_may_have_no_credentials_or_fail(tmp_path: Path) -> None:
    known = logins(tmp_path, {"credsStore": "x"})
    with pytest.raises(StackError, match=r"docker-credential-x \(from .*\): No such file"):
        known.encoded("redis")
    helper(tmp_path, "x", "echo credentials not found in native keychain; exit 1")
    assert known.encoded("redis") == ""
    helper(tmp_path, "x", "exit 3")
    with pytest.raises(StackError, match="docker-credential-x get: exit code 3"):
        known.encoded("redis")
    helper(tmp_path, "x", "echo hello")
    with pytest.raises(StackError, match="invalid output"):
        known.encoded("redis")


def test_the_environment_variable_takes_precedence_for_its_registries(
    tmp_path: Path,
) -> None:
    def auth(text: str) -> dict[str, str]:
        return {"auth": base64.b64encode(text.encode()).decode()}

    helper(tmp_path, "all", "cat >/dev/null; exit 3")
    config = {"auths": {"o.example": auth("file:f")}, "credHelpers": {"r.example": "all"}}
    logins(tmp_path, config)
    given = {"r.example": auth("env:a:b"), HUB: auth("hub:h"), "https://o.example": auth("env:o")}
    warnings: list[str] = []
    known = RegistryLogins(
        {"DOCKER_CONFIG": str(tmp_path), "DOCKER_AUTH_CONFIG": json.dumps({"auths": given})},
        warnings.append,
    )
    assert decoded(known.encoded("r.example/web")) == {
        "username": "env",
        "password": "a:b",
        "serveraddress": "r.example",
    }
    assert decoded(known.encoded("redis"))["username"] == "hub"
    assert decoded(known.encoded("o.example/web"))["username"] == "file"  # named by URL: another
    assert known.encoded("unknown.example/web") == ""
    assert warnings == []


@pytest.mark.parametrize(
    "text",
    [
        "hush",
        '{"hush": 1}',
        '{"auths": {"r.example": {"auth": "hush%"}}}',
        '{"auths": {"hush": {"auth": "aHVzaA=="}}}',
        '{"auths": {"r.example": {"auth": "aHVzaDpodXNo"}}, "credHelpers": {}}',
        '{"auths": {"r.example": {"username": "hush", "password": "hush"}}}',
    ],
    ids=["no JSON", "other member", "no base64", "no password", "more beside it", "no auth"],
)
def test_an_invalid_environment_variable_is_ignored_and_not_shown(
    tmp_path: Path, text: str
) -> None:
    auth = base64.b64encode(b"file:f").decode()
    logins(tmp_path, {"auths": {"r.example": {"auth": auth}}})
    warnings: list[str] = []
    known = RegistryLogins(
        {"DOCKER_CONFIG": str(tmp_path), "DOCKER_AUTH_CONFIG": text}, warnings.append
    )
    for _ in range(2):
        assert decoded(known.encoded("r.example/web"))["username"] == "file"
    [warning] = warnings
    assert "DOCKER_AUTH_CONFIG is ignored" in warning
    assert "hush" not in warning
    assert "aHVz" not in warning
