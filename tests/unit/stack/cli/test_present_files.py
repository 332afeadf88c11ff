"""A file that exists is read, or named in an error; it is never taken for an absent one."""

import os
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from stack import user_files
from stack.engine.endpoint import Endpoint, find_endpoint
from stack.engine.transport import tls_context
from stack.errors import UsageError
from tests.support.named_pipes import written_once
from tests.unit.stack.cli.command_line import Cli
from tools.support.certificates import TestAuthority

WEB = "services: {web: {image: i, environment: {PW: '${PW:-changeme}'}, %s}}\n"
PLAIN = WEB % ""
DEPLOY = ("deploy", "--detach", "--resolve-image", "never", "shop")
OVERRIDE = b"services: {web: {user: real}}"

OPTIONAL = {
    ".env": (PLAIN, b"PW=real"),
    "compose.override.yaml": (PLAIN, OVERRIDE),
    "compose.stackyard.yaml": (PLAIN, OVERRIDE),
    "compose.yaml": (PLAIN, (WEB % "user: real").encode()),  # it comes before docker-compose.yml
    "optional.env": (WEB % "env_file: [{path: optional.env, required: false}]", b"A=real"),
    "part/.env": (f"{PLAIN}include: [part/db.yml]", b"NAME=real"),
}
"""For each file that a project may lack: the compose file, and a content for it."""

REQUIRED = {
    "labels": (WEB % "label_file: labels", b"a=real"),
    "included.yml": (f"{PLAIN}include: [included.yml]", b"services: {db: {image: real}}"),
    "base.yml": (WEB % "extends: {file: base.yml, service: web}", OVERRIDE),
    "secret": (WEB % "secrets: [s]" + "secrets: {s: {file: secret}}", b"real"),
    "config": (WEB % "configs: [c]" + "configs: {c: {file: config}}", b"real"),
}
FILES = OPTIONAL | REQUIRED


@pytest.fixture(autouse=True)
def project(cli: Cli) -> None:
    assert cli.engine
    Path("docker-compose.yml").write_text(PLAIN)
    Path("part").mkdir()
    Path("part/db.yml").write_text("services: {db: {image: '${NAME:-changeme}'}}")


def has_deployed_real(cli: Cli) -> bool:
    sent = repr(cli.engine.bodies)
    return "real" in sent or "cmVhbA==" in sent


@pytest.mark.parametrize("name", FILES)
def test_a_named_pipe_is_read_once(cli: Cli, name: str) -> None:
    text, content = FILES[name]
    Path("docker-compose.yml").write_text(text)
    with written_once(name, content):
        cli(*DEPLOY)
    assert has_deployed_real(cli)


def test_one_pipe_serves_all_its_uses_under_any_name(cli: Cli) -> None:
    text = WEB % "env_file: [.env, link], secrets: [s]" + "secrets: {s: {file: part/../.env}}"
    Path("docker-compose.yml").write_text(text)
    Path("link").symlink_to(".env")
    for command in (("check",), ("config",), DEPLOY):
        with written_once(".env", b"PW=real\n"):
            cli(*command)
        Path(".env").unlink()
    assert has_deployed_real(cli)


def test_a_pipe_without_a_writer_is_awaited_and_then_refused(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(user_files, "PIPE_TIMEOUT_S", 0.01)
    os.mkfifo(".env")
    cli(*DEPLOY, code=2)
    waiting, error = cli.err.splitlines()
    assert waiting.endswith(f"such as a password manager, to write to {Path.cwd()}/.env")
    assert "/.env: cannot read the file: no program has written to this named pipe" in error


def test_a_writer_may_come_late() -> None:
    os.mkfifo(".env")
    command = [sys.executable, "-m", "stack", "config"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        assert process.stderr.readline().startswith(b"waiting up to 60 s")
        Path(".env").write_text("PW=real")
        assert b"PW: real" in process.communicate()[0]


@pytest.mark.parametrize("name", [".env", "compose.override.yaml", "optional.env", "secret"])
def test_a_pipe_that_gives_nothing_is_refused(cli: Cli, name: str) -> None:
    Path("docker-compose.yml").write_text(FILES[name][0])
    with written_once(name, b""):
        cli(*DEPLOY, code=2)
    assert f"{name}: cannot read the file: the pipe is empty" in cli.err


def bind_socket(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))


UNREADABLE: dict[str, Callable[[Path], None]] = {
    "link whose target does not exist": lambda path: path.symlink_to("gone"),
    "levels of symbolic links": lambda path: path.symlink_to(path.name),
    "a socket or device": bind_socket,
}


@pytest.mark.parametrize("problem", UNREADABLE)
@pytest.mark.parametrize("name", OPTIONAL)
def test_what_cannot_be_read_is_named(cli: Cli, name: str, problem: str) -> None:
    Path("docker-compose.yml").write_text(FILES[name][0])
    UNREADABLE[problem](Path(name))
    cli(*DEPLOY, code=2)
    assert f"{name}: cannot read the file: " in cli.err
    assert problem in cli.err


def test_a_broken_link_on_the_way_to_a_file_is_named(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(WEB % "env_file: [{path: keys/a.env, required: false}]")
    Path("keys").symlink_to("unmounted")
    cli("config", code=2)
    assert "/keys is a link whose target does not exist" in cli.err


def test_a_mounted_link_without_a_target_is_not_an_empty_directory(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(WEB % "volumes: ['./conf:/conf:ro']")
    Path("conf").symlink_to("gone")
    cli("check", code=1)
    assert "/gone, which does not exist" in cli.out


def test_a_virtual_environment_is_absent_and_other_directories_are_not(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(FILES["part/.env"][0])
    Path(".env").mkdir()
    Path("part/.env").mkdir()
    assert cli("config").count("changeme") == 2
    Path("compose.override.yaml").mkdir()
    cli("config", code=2)
    assert "compose.override.yaml: cannot read the file: Is a directory" in cli.err


def without_root(*words: str, directory: str = ".") -> subprocess.CompletedProcess[str]:
    """Run `stack` so that the permissions of files count."""
    command = [sys.executable, "-m", "stack", *words]
    if os.geteuid() == 0:
        command = ["setpriv", "--bounding-set=-dac_override,-dac_read_search", *command]
    script = 'cd "$0" && chmod 0 "$OLDPWD/closed" && exec "$@"'
    try:
        return subprocess.run(
            ["sh", "-c", script, directory, *command], capture_output=True, text=True, check=False
        )
    finally:
        Path("closed").chmod(0o700)


def test_a_forbidden_directory_is_an_error_only_if_its_files_are_needed(cli: Cli) -> None:
    cli(*DEPLOY)
    Path("closed").mkdir()
    Path("closed/values").write_text("PW=real")
    Path(".env").symlink_to("closed/values")
    assert "/.env: cannot read the file: Permission denied" in without_root("config").stderr
    assert "/closed: Permission denied" in without_root("config", directory="closed").stderr
    done = without_root("-H", cli.host, "ps", "shop", directory="closed")
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("name", ["stackyard.json", "config.json"])
def test_a_broken_link_to_the_saved_target_does_not_choose_another(name: str) -> None:
    Path("part", name).symlink_to("gone")
    with pytest.raises(UsageError, match=f"{name}: .* link whose target does not exist"):
        find_endpoint(None, {"DOCKER_CONFIG": "part"})


def test_tls_files_are_read_from_pipes_and_a_broken_link_is_refused() -> None:
    made = TestAuthority().fill(Path("made"))
    endpoint = Endpoint("tcp", "localhost", 1, tls=True, verify=True, certificates="part")
    with ExitStack() as pipes:
        for name in ("ca.pem", "cert.pem", "key.pem"):
            pipes.enter_context(written_once(f"part/{name}", (made / name).read_bytes()))
        for _ in range(2):
            assert tls_context(endpoint).cert_store_stats()["x509"] == 1
    (made / "ca.pem").unlink()
    (made / "ca.pem").symlink_to("gone")  # the roots of this machine must not take its place
    with pytest.raises(UsageError, match=r"target does not exist.*ca\.pem"):
        tls_context(endpoint._replace(certificates="made"))


def test_the_proxy_checks_a_certificate_from_a_pipe(cli: Cli) -> None:
    made = TestAuthority().fill(Path("made"))
    whole = (made / "cert.pem").read_bytes() + (made / "key.pem").read_bytes()
    with written_once("whole", whole), written_once("part/half", (made / "key.pem").read_bytes()):
        cli("proxy", "up", "--certificate", "whole", "--certificate", "part/half", code=2)
    assert "part/half: needs a certificate and its key" in cli.err


@pytest.mark.parametrize("name", [".dockerignore", "Dockerfile.dockerignore"])
def test_a_build_does_not_pass_over_its_list_of_ignored_files(cli: Cli, name: str) -> None:
    Path("docker-compose.yml").write_text("services: {web: {build: .}}")
    Path("Dockerfile").write_text("FROM scratch\n")
    Path(name).symlink_to("gone")
    cli("build", code=2)
    assert f"{name}: cannot read the file: it is a link" in cli.err
    os.mkfifo("gone")
    cli("build", code=2)
    assert f"{name}: Docker cannot read this from a named pipe" in cli.err


def test_stray_bytes_pass_only_in_comments(cli: Cli) -> None:
    files = "env_file: [.env, {path: raw, format: raw}], label_file: .env"
    Path("docker-compose.yml").write_text(WEB % files)
    Path(".env").write_bytes(b"# gr\xfcn\nPW=gr\xc3\xbcn # \xe4\nB='x' #\xe4\nC # \xe4\n")
    Path("raw").write_bytes(b"# gr\xfcn\nD=1\n")
    assert cli("config").count("PW: grün\n") == 2
    cli("service", "create", "--detach", "--no-resolve-image", "--env-file", "raw", "i")
    Path("raw").write_bytes(b"# gr\xfcn\nD=1 # \xe4\n")  # this format has no comments in lines
    cli("config", code=2)
    assert "raw:2: not valid UTF-8" in cli.err


@pytest.mark.parametrize(
    "line",
    [b"\xfc=hush", b"A\xfc=hush", b"A\xfc", b"A=hush\xfc", b"A=hush#\xfc", b"A='hush #\xfc'",
     b'A="hush\n#\xfc"', b"A=${B:-hush\xfc}"],
)  # fmt: skip
def test_a_stray_byte_in_a_name_or_value_is_refused_at_its_line(cli: Cli, line: bytes) -> None:
    Path(".env").write_bytes(b"# \xfc\n" + line)
    cli("config", code=2)
    assert ".env:2: " in cli.err
    assert "not valid UTF-8" in cli.err
    assert "hush" not in cli.err
