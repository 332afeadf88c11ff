"""`stack run` on three hosts, typed in the directory of a project."""

import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.terminal_session import TerminalSession
from tools.lab.cluster import Cluster, idle, wait_for
from tools.lab.host import ROOT, environment

WAITS = "trap 'exit 9' TERM; echo begun; while true; do sleep 0.2; done"
PROJECT = {
    "name": "once",
    "services": {
        "db": {
            **idle(placement={"constraints": ["node.hostname==h3"]}, endpoint_mode="dnsrr"),
            "hostname": "database",
            "volumes": ["data:/data"],
        },
        "web": {**idle(), "depends_on": ["db"], "environment": {"A": "a", "B": "b"}},
        "tool": {**idle(), "profiles": ["tools"], "secrets": ["key"], "volumes": ["data:/data"]},
    },
    "volumes": {"data": {}},
    "secrets": {"key": {"file": "key"}},
}


class Shell:
    """Types commands in the project's directory."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.directory = cluster, directory
        socket = cluster.lab.host(1).stackd_socket
        self.stack = [str(ROOT / ".venv/bin/stack"), "-H", f"unix://{socket}"]

    def begin(self, *words: str) -> subprocess.Popen[str]:
        pipes: Any = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return subprocess.Popen(
            [*self.stack, *words], cwd=self.directory, env=environment(), text=True, **pipes
        )

    def __call__(self, *words: str, code: int = 0, stdin: str = "") -> tuple[str, str]:
        process = self.begin(*words)
        said = process.communicate(stdin, timeout=120)
        assert process.returncode == code, said
        return said

    def has_nothing_left(self) -> bool:
        engines = (self.cluster.lab.engine(h, "GET", "/containers/json?all=1") for h in (1, 2, 3))
        return "-run-" not in str([self.cluster.api("GET", "/tasks"), *engines])


@pytest.fixture(scope="module")
def shell(hosts: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """The deployed project, whose first command was a run."""
    hosts.restore()
    shell = Shell(hosts, tmp_path_factory.mktemp("once"))
    (shell.directory / "compose.yaml").write_text(json.dumps(PROJECT))
    (shell.directory / "key").write_text("hush\n")
    assert shell("run", "--rm", "web", "sh", "-c", "ping -c1 db >&2 && echo up")[0] == "up\n"
    assert hosts.service_names() == {"once_db"}
    shell("up", "-d")
    yield shell
    name = shell("run", "-d", "db", "sh", "-c", WAITS)[0].strip()
    assert name in shell("ps", "once")[0]
    shell("logs", name)
    shell("down", "-v", "--yes")
    wait_for("the detached run to go with its stack", shell.has_nothing_left)


def test_input_output_options_and_exit_code_are_passed_on(shell: Shell) -> None:
    assert shell("run", "-T", "web", "sh", "-c", "cat; exit 7", stdin="x\n", code=7)[0] == "x\n"
    options = ("-e", "B={{c}}", "-u", "12", "-w", "/etc", "--entrypoint", "sh -c")
    assert shell("run", *options, "web", "echo $A $B $(id -u) $PWD")[0] == "a {{c}} 12 /etc\n"
    assert "executable file not found" in shell("run", "web", "nothing", code=1)[1]
    with TerminalSession([*shell.stack, "run", "once_web", "sh"], env=environment()) as terminal:
        terminal.wait_for("# ", limit_s=60)
        terminal.type("tty; exit 3\n")
        terminal.wait_for("/dev/pts/")
        assert terminal.exit_code() == 3
    wait_for("the runs to go", shell.has_nothing_left)


def test_a_service_of_a_profile_finds_the_data_and_leaves_no_secret(shell: Shell) -> None:
    assert "volume once_data" in shell("run", "db", code=1)[1]
    of_image = shell.cluster.lab.engine(3, "GET", "/images/stackyard/test:1/json")["Config"]["Cmd"]
    assert "once_db" in shell("run", "db", *of_image, code=1)[1]
    shell("run", "db", "sh", "-c", "echo row > /data/table")
    (shell.directory / "seed").write_text("seed\n")
    files = ("/data/table", "/run/secrets/key", "/seed")
    assert shell("run", "-v", "./seed:/seed:ro", "tool", "cat", *files)[0] == "row\nhush\nseed\n"
    assert shell.cluster.api("GET", "/secrets") == []


def test_a_service_waits_for_a_run_with_its_command_until_that_is_stopped_as_advised(
    shell: Shell,
) -> None:
    cluster = shell.cluster
    shell("stop", "db")
    name = shell("run", "-d", "db")[0].strip()
    said = shell("deploy", "--timeout", "5", code=5)
    assert f"`docker stop {name}`" in "".join(said)
    assert not cluster.running_tasks("once_db")
    cluster.lab.engine(3, "POST", f"/containers/{name}/stop")
    cluster.wait_running("once_db", 1)


def test_a_run_gets_no_requests_outlives_a_deployment_and_gets_signals(shell: Shell) -> None:
    cluster = shell.cluster
    (db,) = cluster.containers("once_db")
    with shell.begin("run", "db", "sh", "-c", WAITS) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "begun\n"
            assert not cluster.api("GET", "/stacks/once").get("HasDrifted")
            shell("deploy", "--prune")
            names = "for n in db database; do nslookup -type=a $n. | grep -c ^Name; done"
            assert shell("exec", "web", "sh", "-c", names)[0] == "1\n1\n"
            assert "has ended" in shell("volume", "move", "once_data", "h2", code=1)[1]
        finally:
            process.send_signal(signal.SIGTERM)
        assert process.wait(60) == 9
    assert db.id in cluster.container_ids("once_db")


def test_exec_waits_for_a_paused_container(shell: Shell) -> None:
    (db,) = shell.cluster.wait_running("once_db", 1)
    shell.cluster.lab.engine(db.host, "POST", f"/containers/{db.id}/pause")
    with shell.begin("exec", "db", "echo", "in") as process:
        assert process.stderr is not None
        said = process.stderr.readline()
        shell.cluster.lab.engine(db.host, "POST", f"/containers/{db.id}/unpause")
        assert "once_db.1 is paused" in said
        assert process.communicate(timeout=60)[0] == "in\n"
