"""Secrets with ``x-command``, and values that are still encrypted by SOPS."""

import base64
import json
from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli

ENCRYPTED = "ENC[AES256_GCM,data:aGk=,iv:aGk=,tag:aGk=,type:str]"


def write(secret: str, web: str = "") -> None:
    Path("docker-compose.yml").write_text(
        f"services:\n  web: {{image: web, secrets: [key], {web}}}\n  other: {{image: web}}\n"
        f"secrets:\n  key: {{{secret}}}\n  unused: {{x-command: 'false'}}\n"
    )


def is_sent(cli: Cli, value: bytes) -> bool:
    return f"'{base64.b64encode(value).decode()}'" in str(cli.engine.bodies)


def test_the_output_is_sent_when_it_changes_and_is_never_shown(cli: Cli) -> None:
    write("x-command: cat 'my vault'")
    for value, is_new in ((b"hush\xff\n", True), (b"hush\xff\n", False), (b"hush2", True)):
        Path("my vault").write_bytes(value + b"\n")
        shown = cli("diff", code=10 * is_new) + cli.err + cli(*DEPLOY) + cli.err
        assert is_sent(cli, value) == is_new
        assert "hush" not in shown
        assert "aHVz" not in shown


def test_a_later_file_replaces_the_command_which_sees_the_project(cli: Cli) -> None:
    write("file: missing, x-command: ['false']")
    Path("sub").mkdir()
    Path("sub/.env").write_text("WORD=one\n")
    Path("sub/vault").write_text("two")
    command = ["sh", "-c", "echo $$WORD; cat vault"]
    Path("over.yml").write_text(json.dumps({"secrets": {"key": {"x-command": command}}}))
    cli(*DEPLOY, "-c", "docker-compose.yml", "-c", "over.yml", "--project-directory", "sub")
    assert is_sent(cli, b"one\ntwo")


@pytest.mark.parametrize(
    ("command", "code"), [("diff", 10), ("deploy --dry-run", 10), ("up -d", 0)]
)
def test_a_command_is_named_before_it_runs(cli: Cli, command: str, code: int) -> None:
    write("x-command: echo hush")
    Path("docker-compose.yml").rename("included.yml")
    Path("docker-compose.yml").write_text("include: [included.yml]")
    cli(*command.split(), code=code)
    assert f"Running echo for secrets.key ({Path.cwd()}/included.yml:5)\n" in cli.err


def test_a_command_gets_no_credentials_of_the_client(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = f"stk_{'a' * 25}_{'b' * 25}"
    given = {"STACK_TOKEN": token, "OTHER_CLUSTER": token, "STACK_UNLOCK_KEY": "k", "VAULT": "v"}
    for name, value in given.items():
        monkeypatch.setenv(name, value)
    write("x-command: [sh, -c, 'echo $$STACK_TOKEN$$OTHER_CLUSTER$$STACK_UNLOCK_KEY$$VAULT']")
    cli(*DEPLOY)
    assert is_sent(cli, b"v")
    write("x-command: [touch, ran, '${STACK_TOKEN}']")
    cli("diff", code=2)
    assert "secrets.key.x-command: may not get a deploy token" in cli.err
    assert not Path("ran").exists()


@pytest.mark.parametrize("command", ["check", "config", "config --hash *", "pull", "up -d other"])
def test_commands_that_need_no_value_run_nothing(cli: Cli, command: str) -> None:
    write("x-command: touch ran")
    shown = cli(*command.split())
    assert not Path("ran").exists()
    assert ("x-command" in shown) == (command == "config")


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ("[sh, -c, 'echo hush; exit 3']", "sh: failed with exit code 3"),
        ("echo", "echo: printed nothing"),
        ("no-such-program hush", "no-such-program: No such file"),
        ("yes hush", "less than 512000 bytes"),
        ("sleep 600", "must end within"),
        ("echo hush | cat", "no shell"),
        ("''", "needs a command"),
    ],
)
def test_a_failed_command_ends_the_deployment_before_any_change(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, command: str, problem: str
) -> None:
    if "sleep" in command:
        monkeypatch.setattr("stack.deploy.secrets.secret_values.TIMEOUT_S", 0.1)
    write(f"x-command: {command}")
    cli(*DEPLOY, code=2)
    assert "docker-compose.yml:5: secrets.key.x-command: " in cli.err
    assert problem in cli.err
    assert "hush" not in cli.out + cli.err
    assert "POST" not in str(cli.engine.requests)


@pytest.mark.parametrize(
    ("secret", "web", "place"),
    [
        ("file: .env", "", "secrets.key"),
        ("environment: PW", "", "secrets.key"),
        ("x-command: echo a", "env_file: .env", "services.web.environment.PW"),
        ("x-command: echo a", "command: ['db://me:${PW}@db']", "services.web.command[0]"),
    ],
)
def test_an_encrypted_value_is_refused(cli: Cli, secret: str, web: str, place: str) -> None:
    Path(".env").write_text(f"PW={ENCRYPTED}\n")
    write(secret, web)
    cli(*DEPLOY, code=2)
    assert f"{place}: is still encrypted by SOPS" in cli.err
    write("x-command: cat .env")  # for a container that decrypts the file itself
    cli(*DEPLOY)
