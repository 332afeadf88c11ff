"""Docker's client enters tasks on other nodes through any manager."""

import json
import re
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.support.terminal_session import TerminalSession
from tools.lab.cluster import Cluster, wait_for
from tools.lab.host import ROOT, environment

IMAGE = "stackyard/test:1"
FOLLOWER, WORKER = 2, 3
# Its two processes stay the same, so that `top` and `stats` show them at any moment.
COMMAND = (
    "sleep 9999 & trap 'echo hung up' HUP; echo warned >&2; sleep 1; echo started;"
    " while true; do wait; done"
)


@pytest.fixture(scope="module")
def cluster(hosts: Cluster) -> Iterator[Cluster]:
    """The cluster, with h2 as a second manager."""
    hosts.restore()
    hosts.stack("node", "promote", "h2")
    wait_for("h2 to manage", lambda: hosts.api("GET", "/nodes", host=FOLLOWER))
    yield hosts
    hosts.stack("node", "demote", "h2")
    wait_for("h2 to work", lambda: not hosts.swarm_state(FOLLOWER)["ControlAvailable"])


@pytest.fixture
def tasks(cluster: Cluster) -> Iterator[dict[int, str]]:
    """New containers of a global service on the follower and the worker, by host."""
    cluster.docker(
        *("service", "create", "--detach", "--mode", "global", "--name", "web"),
        *("--constraint", "node.hostname!=h1", "--no-resolve-image", "--stop-signal", "KILL"),
        *("--network", "none", IMAGE, "sh", "-c", COMMAND),
    )
    found = {container.host: container.id for container in cluster.wait_running("web", 2)}
    for host, container in found.items():
        log = partial(cluster.lab.engine, host, "GET", f"/containers/{container}/logs?stdout=1")
        wait_for("its first output", lambda log=log: b"started" in log())
    yield found
    cluster.lab.link(WORKER, "up")
    cluster.api("DELETE", "/services/web")
    cluster.wait_for_node(WORKER, "ready")
    wait_for("the containers to go", lambda: not cluster.containers(all_states=True))


def test_commands_have_equal_results_on_local_and_remote_tasks(
    cluster: Cluster, tasks: dict[int, str], tmp_path: Path
) -> None:
    text = "".join(f"line {number}\n" for number in range(50_000))
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "file").write_text(text)

    def replay(container: str, directory: Path) -> list[tuple[int, str, str]]:
        """Run the commands as a user of the follower; return exit codes and output."""
        done: list[tuple[int, str, str]] = []

        def docker(*arguments: str, stdin: str = "") -> None:
            result = cluster.docker(*arguments, host=FOLLOWER, code=None, stdin=stdin)
            out, err = (one.replace(container, "ID") for one in (result.stdout, result.stderr))
            if arguments[0] == "diff":  # the engine lists files in any order
                out = "".join(sorted(out.splitlines(keepends=True)))
            done.append((result.returncode, out, err))

        directory.mkdir()
        docker("exec", container, "sh", "-c", "echo out; echo err >&2; exit 7")
        docker("exec", "-i", container, "cat", stdin=text)
        docker("exec", "-i", container, "sh", "-c", "cat >/dev/null; echo read all", stdin="some")
        docker("exec", "-e", "A=b", "-w", "/tmp", container, "sh", "-c", "echo $A; pwd")
        docker("exec", container, "no-such-program")
        docker("exec", "-t", container, "echo", "x")
        docker("top", container, "-eo", "pid,comm")
        done[-1] = (done[-1][0], re.sub("[0-9]+ +", "PID ", done[-1][1]), done[-1][2])
        docker("logs", container)
        docker("logs", "-n", "1", container)
        docker("stats", "--no-stream", "--format", "{{.PIDs}}", container)
        docker("exec", "-d", container, "touch", "/tmp/detached")
        docker("exec", container, "sh", "-c", "until [ -e /tmp/detached ]; do sleep 1; done")
        docker("inspect", "-f", "{{.Config.Image}} {{.State.Running}}", container)
        docker("cp", str(tmp_path / "in"), f"{container}:/tmp/copied")
        docker("exec", container, "sh", "-c", "sha256sum </tmp/copied/file; ls /tmp")
        docker("cp", f"{container}:/tmp/copied/.", str(directory))
        done.append((0, str((directory / "file").read_text() == text), ""))
        docker("cp", f"{container}:/nothing", str(directory))
        docker("cp", str(tmp_path / "in" / "file"), f"{container}:/nowhere/at/all")
        docker("kill", "-s", "HUP", container)
        logs = partial(cluster.docker, "logs", container, host=FOLLOWER)
        wait_for("the shell's answer", lambda: "hung up" in logs().stdout)
        docker("logs", container)
        docker("pause", container)
        docker("unpause", container)
        docker("diff", container)
        docker("restart", "-t", "0", container)
        return done

    here = replay(tasks[FOLLOWER], tmp_path / "here")
    there = replay(tasks[WORKER], tmp_path / "there")
    for remote, local in zip(there, here, strict=True):
        assert remote == local
    assert here[0] == (7, "out\n", "err\n")
    assert here[1] == (0, text, "")
    assert "hung up" in here[-5][1]
    assert cluster.rows("audit", "--limit", "30")


def test_a_terminal_behaves_as_on_the_host_of_the_task(
    cluster: Cluster, tasks: dict[int, str]
) -> None:
    env = {**environment(), "DOCKER_CONFIG": cluster.docker_config, "TERM": "xterm"}
    target = f"unix://{cluster.lab.host(FOLLOWER).stackd_socket}"
    stack = (str(ROOT / ".venv/bin/stack"), "-H", target, "exec")
    ended: list[int] = []
    shell = "trap 'exit 5' INT; echo ready; while true; do read line; stty size; done"
    for command in (
        ("docker", "-H", target, "exec", "-it", tasks[FOLLOWER]),
        ("docker", "-H", target, "exec", "-it", tasks[WORKER]),
        (*stack, "web.h3"),
    ):
        with TerminalSession((*command, "sh", "-c", shell), env=env) as session:
            session.wait_for("ready")
            _await_size(session, "33 111")
            session.resize(44, 99)
            _await_size(session, "44 99")
            session.type("\x03")  # Ctrl-C reaches the shell
            assert session.exit_code() == 5
        with TerminalSession((*command, "sh", "-c", "echo ready; sleep 60"), env=env) as session:
            session.wait_for("ready")
            session.type("\x10\x11")  # Ctrl-P Ctrl-Q
            ended.append(session.exit_code())
    assert ended[0] == ended[1]


def _await_size(session: TerminalSession, size: str) -> None:
    """Wait until the client has set the size of the terminal in the container."""
    shown = ""
    for _ in range(20):
        session.type("\n")
        shown = session.read(0.5)
        if size in shown:
            return
    pytest.fail(f"the size is {shown!r}, not {size}")


def test_a_lost_node_ends_its_sessions_with_the_reason(
    cluster: Cluster, tasks: dict[int, str]
) -> None:
    target = f"unix://{cluster.lab.host(FOLLOWER).stackd_socket}"
    env = {**environment(), "DOCKER_CONFIG": cluster.docker_config}
    session = subprocess.Popen(
        ("docker", "-H", target, "exec", tasks[WORKER], "sh", "-c", "echo ready; sleep 99"),
        env=env,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert session.stdout is not None
    assert session.stdout.readline() == "ready\n"
    cluster.lab.link(WORKER, "down")
    _, said = session.communicate(timeout=30)
    assert "node h3 went away" in said
    assert session.returncode


def test_our_client_finds_tasks_by_their_short_names(
    cluster: Cluster, tasks: dict[int, str], tmp_path: Path
) -> None:
    assert tasks
    (tmp_path / "notes").write_text("hello")
    cluster.stack("cp", str(tmp_path / "notes"), "web.h3:/tmp/")
    said = cluster.stack("exec", "web.h3", "sh", "-c", "cat /tmp/notes; hostname; exit 3", code=3)
    assert said.stdout == f"hello{tasks[WORKER][:12]}\n"
    cluster.stack("cp", "web.h3:/tmp/notes", str(tmp_path / "back"))
    assert (tmp_path / "back").read_text() == "hello"
    entries = cluster.rows("audit", "--limit", "3")
    assert json.dumps(entries[0]).count("web")
    assert {entry["Action"] for entry in entries} >= {"container exec", "container cp"}
