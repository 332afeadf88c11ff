"""A preview names the files that it takes values from, and none may contradict ``--env-file``."""

import subprocess
from pathlib import Path

import pytest

from stack.console.preview_options import PreviewChoice
from stack.console.project import ProjectOptions, load_project
from stack.errors import ComposeError
from tests.support.named_pipes import written_once


@pytest.fixture(autouse=True)
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path(".env").write_text("SAME=1\nPW=live-value\nCOMPOSE_PROJECT_NAME=shop\n")
    Path("preview.env").write_text("PW=test-value\nSAME=1\nCOMPOSE_PROJECT_NAME=pr\n")
    Path("key").write_bytes(b"\xff\0 live-value")


def load(keys: str, *env_files: str, rest: str = "") -> None:
    Path("compose.yml").write_text(f"services:\n  web: {{image: web, {keys}}}\n{rest}")
    load_project(ProjectOptions(env_files=env_files, preview=PreviewChoice()), "pr")


def test_each_tracked_file_with_values_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    for words in (("init", "-q"), ("add", ".")):
        subprocess.run(["git", *words], check=True)
    keys = "env_file: .env, volumes: ['./.env:/app/.env:ro'], secrets: [key]"
    load(keys, rest="secrets: {key: {file: key}}")
    assert capsys.readouterr().err == (
        "note: the preview has values that may be production's from ./.env (env_file, mount,"
        " variables), ./key (secret)\n"
    )


@pytest.mark.parametrize(
    ("keys", "rest", "advice"),
    [
        ("env_file: .env", "", "write env_file: !override ./preview.env"),
        ("env_file: [preview.env, .env]", "", "write env_file: !override ./preview.env"),
        (
            "pre_start: [{command: [a], env_file: .env}]",
            "",
            "write env_file: !override ./preview.env",
        ),
        ("volumes: ['./.env:/app/.env:ro']", "", "mount ./preview.env:/app/.env:ro"),
        ("volumes: ['.:/app:ro']", "", "mount ./preview.env:/app/.env:ro"),
        ("secrets: [env]", "secrets: {env: {file: .env}}", "write file: ./preview.env"),
        ("configs: [env]", "configs: {env: {file: .env}}", "write file: ./preview.env"),
    ],
)
def test_a_file_that_contradicts_the_option_is_refused(keys: str, rest: str, advice: str) -> None:
    with pytest.raises(ComposeError) as refusal:
        load(keys, "preview.env", rest=rest)
    [line] = str(refusal.value).splitlines()
    assert f"PW of ./.env:2, although ./preview.env:1 sets another value: {advice} " in line
    assert "-value" not in line


def test_a_pipe_that_contradicts_the_option_is_refused() -> None:
    with written_once("live", b"PW=live-value"), pytest.raises(ComposeError, match="PW of "):
        load("secrets: [env]", "preview.env", rest="secrets: {env: {file: live}}")


@pytest.mark.parametrize(
    "keys",
    [
        "env_file: preview.env",
        "env_file: [.env, preview.env]",
        "env_file: .env, environment: [PW]",
        "env_file: [{path: missing.env, required: false}]",
        "volumes: ['./key:/key:ro', './compose.yml:/yaml:ro']",
        "volumes: ['.:/app:ro', './preview.env:/app/.env:ro']",
    ],
)
def test_a_value_that_reaches_no_container_is_no_contradiction(keys: str) -> None:
    load(keys, "preview.env")
