"""Each text file that is parsed is read in the encodings of Windows, or refused with the cause."""

import io
import json
from pathlib import Path

import pytest

from stack.console.confirmation import read_secret
from stack.features.backups.offsite import read_passphrase
from tests.unit.stack.cli.command_line import DEPLOY, Cli

MARKED = ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"]


def save(name, text, encoding="utf-16-le"):
    Path(name).write_bytes(f"\ufeff{text}\r\n".encode(encoding))
    return Path(name)


@pytest.fixture(autouse=True)
def in_project(cli: Cli) -> None:
    assert cli.engine


@pytest.mark.parametrize("encoding", MARKED)
def test_a_secret_is_the_same_from_a_file_and_from_standard_input(encoding, monkeypatch):
    file = save("key", "h\u010ash", encoding)  # that character has the byte of a line's end
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(file.read_bytes())))
    assert read_secret(file, "UNSET", "Key") == read_secret(None, "UNSET", "Key") == "h\u010ash"


def test_a_passphrase_file_opens_the_backups_that_earlier_releases_made_with_it(capsys):
    assert read_passphrase(save("wide", "hush")) == "hush"
    assert not capsys.readouterr().err
    assert read_passphrase(save("marked", "hush", "utf-8")) == "\ufeffhush"
    assert "keep that very file" in capsys.readouterr().err


@pytest.mark.parametrize("encoding", MARKED)
def test_variables_reach_the_service(cli: Cli, encoding):
    save("app.env", "A=1", encoding)
    cli("service", "create", "--detach", "--name", "a", "--env-file", "app.env", "i")
    assert '"Env": ["A=1"]' in json.dumps(cli.engine.bodies)


@pytest.mark.parametrize("before", [b"", b"A=1\n"])
@pytest.mark.parametrize("command", [("deploy",), ("service", "create")])
def test_lines_without_a_byte_order_mark_are_refused(cli: Cli, command, before):
    Path("app.env").write_bytes(before + "B=hush\r\n".encode("utf-16-le"))
    cli(*command, "--env-file", "app.env", "a", code=2)
    assert "UTF-16 without a byte order mark: save the file as UTF-8" in cli.err


def test_a_plan_is_read(cli: Cli):
    cli("diff", "-o", "plan.json", "s", code=10)
    save("plan.json", Path("plan.json").read_text())
    cli(*DEPLOY, "--plan", "plan.json", "s")
    assert "s_web" in cli("service", "ls")


@pytest.mark.parametrize("option", ["--ca-root", "--ca-account", "--certificate"])
def test_files_for_the_proxy_are_refused(cli: Cli, option):
    save("given", "id:abcd")
    cli("proxy", "up", option, "given", code=2)
    assert "given: the proxy cannot read UTF-16" in cli.err


def test_a_template_is_refused(cli: Cli):
    save("site.conf", "{{ .Service.Name }}")
    Path("other.yml").write_text(
        "services: {a: {image: i, configs: [c]}}\n"
        "configs: {c: {file: site.conf, template_driver: golang}}"
    )
    assert "template in UTF-16" in cli("check", "-c", "other.yml", code=1)


@pytest.mark.parametrize("name", ["Dockerfile", ".dockerignore", "Dockerfile.dockerignore"])
def test_files_of_a_build_are_refused(cli: Cli, name):
    Path("other.yml").write_text("services: {a: {build: .}}")
    Path("Dockerfile").write_text("FROM scratch\n")
    save(name, ".env")
    cli("build", "-c", "other.yml", code=2)
    assert f"{name}: Docker cannot read UTF-16" in cli.err
