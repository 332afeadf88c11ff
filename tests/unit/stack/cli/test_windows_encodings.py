"""Each text file that is parsed may have a byte order mark; other encodings get the cause."""

import io
import json
from pathlib import Path

import pytest

from stack.console.confirmation import read_secret
from stack.errors import UsageError
from stack.features.backups.offsite import read_passphrase
from tests.unit.stack.cli.command_line import DEPLOY, Cli

NOT_UTF_8 = "not valid UTF-8: save the file as UTF-8, not as UTF-16, ANSI or binary"
FOREIGN = ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252", "mac-roman"]


def save(name, text, encoding="utf-16-le"):
    Path(name).write_bytes(f"\ufeff{text}\r\n".encode(encoding))
    return Path(name)


@pytest.fixture(autouse=True)
def in_project(cli: Cli) -> None:
    assert cli.engine


def test_a_secret_is_the_same_from_a_file_and_from_standard_input(monkeypatch):
    file = save("key", "hüsh", "utf-8")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(file.read_bytes())))
    assert read_secret(file, "UNSET", "Key") == read_secret(None, "UNSET", "Key") == "hüsh"


@pytest.mark.parametrize("encoding", FOREIGN)
def test_a_secret_in_another_encoding_is_refused(encoding, monkeypatch):
    content = "hüsh\r\n".encode(encoding)
    Path("key").write_bytes(content)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(content)))
    for file, place in ((Path("key"), "key"), (None, "standard input")):
        with pytest.raises(UsageError, match=f"^{place}: {NOT_UTF_8}$"):
            read_secret(file, "UNSET", "Key")


def test_the_byte_order_mark_of_utf_8_is_part_of_a_passphrase(capsys):
    assert read_passphrase(save("marked", "hush", "utf-8")) == "\ufeffhush"
    assert "keep that very file" in capsys.readouterr().err


def test_variables_reach_the_service(cli: Cli):
    save("app.env", "A=1", "utf-8")
    cli("service", "create", "--detach", "--name", "a", "--env-file", "app.env", "i")
    assert '"Env": ["A=1"]' in json.dumps(cli.engine.bodies)


@pytest.mark.parametrize(
    ("content", "line"),
    [
        ("# a comment\r\nB=hush\r\n".encode("utf-16"), 1),
        ("B=hush\r\n".encode("utf-16-be"), 1),
        (b"A=1\n" + "B=hush\r\n".encode("utf-16-le"), 2),  # as PowerShell's >> appends
        ("# für\nBÜ=hush\n".encode("cp1252"), 2),
    ],
)
@pytest.mark.parametrize("command", [("deploy",), ("service", "create")])
def test_variables_in_another_encoding_are_refused(cli: Cli, command, content, line):
    Path("app.env").write_bytes(content)
    cli(*command, "--env-file", "app.env", "a", code=2)
    assert cli.err.endswith(f"app.env:{line}: {NOT_UTF_8}\n")


def test_a_plan_is_read(cli: Cli):
    cli("diff", "-o", "plan.json", "s", code=10)
    plan = Path("plan.json").read_text()
    save("plan.json", plan)
    cli(*DEPLOY, "--plan", "plan.json", "s", code=2)
    assert NOT_UTF_8 in cli.err
    save("plan.json", plan, "utf-8")
    cli(*DEPLOY, "--plan", "plan.json", "s")
    assert "s_web" in cli("service", "ls")


@pytest.mark.parametrize("option", ["--ca-root", "--ca-account", "--certificate"])
def test_files_for_the_proxy_are_refused(cli: Cli, option):
    save("given", "id:abcd")
    cli("proxy", "up", option, "given", code=2)
    assert f"given: {NOT_UTF_8}" in cli.err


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
