"""A build prints a line if it succeeds, and its log if it fails or is asked to."""

import os
import sys
import time
from pathlib import Path

import pytest

from stack.console.output import build_output
from stack.console.output.build_output import held_log
from tests.support.terminal_session import TerminalSession
from tests.unit.stack.cli.command_line import Cli

PROJECT = """
services:
  api: {build: {dockerfile_inline: FROM scratch}}
  web: {build: {dockerfile_inline: FROM scratch}}
"""
DOCKER = r"""#!/bin/sh
[ "$2" = build ] || exit 0
case "$*" in *shop-web*) name=web ;; *) name=api ;; esac
echo "step of $name"
printf '10%%\r\033[91mremark of %s\033[0m\n' $name >&2
for _ in $(seq 600); do [ -e hold ] || break; sleep 0.1; done
[ ! -e "break-$name" ]
"""
BUILD = ("build", "--no-push")
ERASE = "\r\x1b[K"


@pytest.fixture
def capsys(capfd: pytest.CaptureFixture[str]) -> pytest.CaptureFixture[str]:
    """Give `cli` streams with file descriptors, which a build passes on to Docker's client."""
    return capfd


@pytest.fixture(autouse=True)
def project(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("STACK_BUILD_HOST", cli.host)
    monkeypatch.delenv("BUILDKIT_PROGRESS", raising=False)
    Path("docker-compose.yml").write_text(PROJECT)


def test_a_successful_build_prints_one_line_for_each_image(cli: Cli) -> None:
    assert cli(*BUILD) == ""
    assert cli.err == "building shop-api\nbuilding shop-web\n"


def test_a_failed_build_prints_its_own_log_before_the_error(cli: Cli) -> None:
    Path("break-web").touch()
    cli(*BUILD, code=1)
    *log, error = cli.err.splitlines()
    assert log == ["building shop-api", "building shop-web", "step of web", "remark of web"]
    assert error.startswith("error: services.web.build")


@pytest.mark.parametrize("line", ["build -q", "--progress quiet build"])
def test_a_quiet_build_prints_only_a_failure(cli: Cli, line: str) -> None:
    cli(*line.split(), "--no-push")
    assert cli.err == ""
    Path("break-web").touch()
    cli(*line.split(), "--no-push", code=1)
    assert cli.err.startswith("remark of web\nerror: ")


@pytest.mark.parametrize(
    ("line", "variable"),
    [
        ("build --progress plain", ""),
        ("build --progress auto", ""),
        ("--progress plain build", ""),
        ("build", "plain"),
    ],
)
def test_the_log_of_a_successful_build_is_printed_on_request(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, line: str, variable: str
) -> None:
    monkeypatch.setenv("BUILDKIT_PROGRESS", variable)
    cli(*line.split(), "--no-push")
    assert "step of api" in cli.err
    assert "remark of web" in cli.err


def test_a_terminal_shows_the_latest_line_of_a_long_build_and_then_erases_it(cli: Cli) -> None:
    Path("hold").touch()
    Path("break-web").touch()
    command = [sys.executable, "-m", "stack", "-H", cli.host, *BUILD]
    with TerminalSession(command, env={**os.environ, "TERM": "xterm"}) as session:
        shown = session.wait_for(" s: remark of api", limit_s=60)
        Path("hold").unlink()
        shown += session.wait_for("services.web.build", limit_s=60)
    left_on_screen = [line.rpartition(ERASE)[2] for line in shown.split("\r\n")]
    assert left_on_screen[:4] == [
        "building shop-api",
        "building shop-web",
        "step of web",
        "remark of web",
    ]


def test_a_pipeline_gets_a_line_during_a_long_build(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(build_output, "PIPELINE_SIGN_S", 0.01)
    deadline_s = time.monotonic() + 30
    shown = ""
    with held_log(shows_life=True) as take:
        take("compiling\n")
        while "compiling\n" not in shown:
            assert time.monotonic() < deadline_s
            time.sleep(0.01)
            shown += capsys.readouterr().err
    assert "\x1b" not in shown


def test_an_interrupted_pipeline_gets_the_end_of_the_log_in_whole_lines(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(build_output, "MAX_KEPT_LINES", 2)

    def build() -> None:
        with held_log(shows_life=False) as take:
            for piece in ("first\nsecond\nthi", "rd", "\n", "hangs"):
                take(piece)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        build()
    remark, *log = capsys.readouterr().err.splitlines()
    assert " 2 " in remark
    assert log == ["third", "hangs"]
