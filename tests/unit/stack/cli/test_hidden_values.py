"""A deployment prints no value that the client knows to be secret."""

import json
import os
from pathlib import Path

import pytest

from stack.cli.deployments.diff import CHANGES_EXIT_CODE
from stack.console.output.deploy_output import JsonLines, LiveView
from stack.deploy.events import ServiceEvent
from stack.deploy.secrets.hidden_values import hide_values, without_hidden
from tests.support.growth import lines_of
from tests.unit.stack.cli.command_line import DEPLOY, Cli

PROJECT = r"""
services:
  web:
    image: i
    tty: true
    deploy: {restart_policy: {condition: none}}
    command: ["serve", "${SMTP_PASSWORD}"]
    env_file: web.env
    environment:
      DATABASE_URL: postgres://app:canary-of-url@db/shop
      SECRET_KEY: 'canary "of\  key'
      POSTGRES_PASSWORD: password
      ADMIN_PASSWORD: shop_web
      DB_PASSWORD_FILE: /run/secrets/db
      EDITION: release-2026
    secrets: [db, pem, account, vault]
secrets:
  db: {environment: FROM_CI}
  pem: {file: key.pem}
  account: {file: account.json}
  vault: {x-command: cat vault}
"""
FILES = {
    "docker-compose.yml": PROJECT,
    ".env": "SMTP_PASSWORD=canary-of-variable\nFROM_CI=canary-of-secret\n",
    "web.env": "API_TOKEN=canary-of-env-file\n",
    "key.pem": "canary-of-first-line\r\ncanary-of-second-line==\r\n",
    "account.json": '{\n  "name": "shop_web",\n  "private_key": "canary-of-member",\n}',
    "vault": "canary-of-command\n",
}
SECRETS = (
    "canary-of-variable",
    "canary-of-url",
    'canary "of\\  key',
    "canary-of-secret",
    "canary-of-env-file",
    "canary-of-first-line",
    "canary-of-second-line==",
    "canary-of-member",
    "canary-of-command",
)
PUBLIC = "wrong password for shop_web release-2026 in /run/secrets/db"


@pytest.fixture
def capsys(capfd: pytest.CaptureFixture[str]) -> pytest.CaptureFixture[str]:
    """Give `cli` the output of other programs too."""
    return capfd


@pytest.fixture
def failing(cli: Cli) -> Cli:
    """The project above, whose container prints all its secrets and fails."""
    for name, text in FILES.items():
        Path(name).write_text(text)
    cli.engine.log = "".join(f"a=b {line}\n" for line in (*SECRETS, PUBLIC)).encode()
    cli.engine.outcome = lambda _: {
        "State": "failed",
        "Err": f"cannot use {' or '.join(SECRETS)}",
        "ContainerStatus": {"ContainerID": "c1", "ExitCode": 1},
    }
    return cli


def test_the_log_and_the_reason_of_a_failed_task_have_no_secrets(failing: Cli) -> None:
    failing(*DEPLOY, code=1)
    assert "canary" not in failing.out + failing.err
    assert failing.err.count("| ***\n") == len(SECRETS)
    assert PUBLIC in failing.err


def test_events_have_no_secrets_and_stay_json(failing: Cli) -> None:
    failing(*DEPLOY, "--output", "json", code=1)
    assert "canary" not in failing.out + failing.err
    events = {one["event"]: one for one in map(json.loads, failing.out.splitlines())}
    assert events["service"]["name"] == "shop_web"
    assert events["failure"]["log"] == ["***"] * len(SECRETS) + [PUBLIC]


def test_up_hides_secrets_in_the_logs_that_it_follows_but_logs_does_not(failing: Cli) -> None:
    failing.engine.outcome = lambda _: {"State": "running"}
    failing.engine.log = b"2026-01-01T00:00:00Z a=b using canary-of-url\n"
    assert "using ***\n" in failing("up", "--stable", "0", "--no-log-prefix")
    assert "canary-of-url" in failing("logs", "-f", "--no-log-prefix", "web")


def test_an_error_in_the_files_quotes_no_secret(failing: Cli) -> None:
    Path("docker-compose.yml").write_text("services: {web: {image: i, restart: $SMTP_PASSWORD}}")
    failing(*DEPLOY, code=2)
    assert "***" in failing.err
    assert "canary" not in failing.err


def test_config_prints_the_values_that_it_is_asked_for(failing: Cli) -> None:
    assert "canary-of-variable" in failing("config")


def test_a_shortened_line_has_no_half_of_a_secret(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "70")
    secret = "canary-" * 20
    event = ServiceEvent(name="web", phase="failed", running=0, wanted=1, reason=secret)
    hide_values([secret])
    try:
        LiveView().show(event)
    finally:
        hide_values(())
    assert capsys.readouterr().out.endswith(": ***\n")


@pytest.mark.parametrize("options", [(), ("--progress=plain",)], ids=["held back", "at once"])
def test_the_output_of_a_build_has_no_secrets(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...]
) -> None:
    docker = tmp_path / "docker"
    docker.write_text('#!/bin/sh\n[ "$2" = build ] || exit 0\necho "$@"\ncat npmrc >&2\nexit 1\n')
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    Path("npmrc").write_text("canary-of-file\n")
    build = {
        "dockerfile_inline": "FROM scratch",
        "args": {"NPM_TOKEN": "canary-of-argument"},
        "secrets": ["npmrc"],
    }
    project = {"services": {"web": {"build": build}}, "secrets": {"npmrc": {"file": "npmrc"}}}
    Path("docker-compose.yml").write_text(json.dumps(project))
    monkeypatch.setenv("STACK_BUILD_HOST", cli.host)
    cli("build", "--no-push", *options, code=1)
    assert "--build-arg=NPM_TOKEN=*** " in cli.err
    assert "\n***\nerror: " in cli.err


@pytest.mark.parametrize("secret", ["123456", '"running": 123456,', "nothing-1"])
def test_a_secret_does_not_change_the_syntax_of_json(
    capsys: pytest.CaptureFixture[str], secret: str
) -> None:
    reason = f"{secret} is\nothing-1"
    event = ServiceEvent(name="web", phase="failed", running=123456, wanted=1, reason=reason)
    hide_values([secret])
    try:
        JsonLines().show(event)
    finally:
        hide_values(())
    printed = json.loads(capsys.readouterr().out)
    assert (printed["running"], printed["reason"]) == (123456, "*** is\nothing-1")


def test_a_password_that_is_also_a_name_of_the_project_is_not_hidden(cli: Cli) -> None:
    names = ("back-end", "site-conf", "shop-data", "admin-tool")
    web = {
        "image": "i",
        "environment": {f"N{index}_PASSWORD": name for index, name in enumerate(names)},
        "networks": ["back-end"],
        "configs": ["site-conf"],
        "volumes": ["data:/data"],
    }
    project = {
        "services": {"web": web, "admin-tool": {"image": "i", "profiles": ["tools"]}},
        "networks": {"back-end": {}},
        "configs": {"site-conf": {"content": "text"}},
        "volumes": {"data": {"name": "shop-data"}},
    }
    Path("docker-compose.yml").write_text(json.dumps(project))
    assert "***" not in cli(*DEPLOY)
    assert without_hidden(" ".join(names)) == " ".join(names)


def test_the_work_for_a_line_does_not_grow_with_the_number_of_secrets() -> None:
    def work(count: int) -> int:
        hide_values(f"{number:06}-of-a-long-key" for number in range(count))
        assert without_hidden("it is 000007-of-a-long-key") == "it is ***"
        return lines_of(lambda: without_hidden("it is 000007-of-a-long-key"))

    try:
        assert work(5000) == work(10)
    finally:
        hide_values(())


def test_the_json_of_diff_hides_a_secret_that_it_would_escape(cli: Cli) -> None:
    Path(".env").write_text("SMTP_PASSWORD=canary-für-diff\n")
    cli(*DEPLOY)
    Path("docker-compose.yml").write_text("services: {web: {image: i, command: $SMTP_PASSWORD}}")
    changes = str(json.loads(cli("diff", "--format", "json", code=CHANGES_EXIT_CODE)))
    assert "***" in changes
    assert "canary" not in changes
