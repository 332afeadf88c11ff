"""Colleagues get access from laptops of their own, work under their names, and are locked out."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.typed_commands import commands
from tools.lab.cluster import wait_for
from tools.lab.host import environment
from tools.lab.manager_group import MANAGERS, WORKERS, ManagerGroup, healed
from tools.support.small_image import SMALL, import_small

pytestmark = pytest.mark.timeout(900)

PROMOTED, LAPTOP = WORKERS
PROJECT = """
name: team
services:
  web:
    build: .
    init: true
    command: [sh, -c, "cat /page; exec sleep 100000"]
    environment: {PASSWORD: canary-of-the-team}
    volumes: ["./page:/page:ro", "data:/data"]
    deploy: {placement: {constraints: [node.hostname == h5]}, update_config: {monitor: 1s}}
volumes: {data: {x-stack: {backups: 1}}}
"""


class Laptop:
    """A home directory without SSH keys, on a host whose engine builds."""

    def __init__(self, group: ManagerGroup, home: Path) -> None:
        home.mkdir()
        self.home = home
        self._prefix = group.lab.argv_in(LAPTOP, "env", "-C", str(home), f"HOME={home}", "stack")

    def stack(self, command: str, *, code: int = 0, typed: str = "") -> str:
        done = subprocess.run(
            [*self._prefix, *command.split()],
            input=typed,
            capture_output=True,
            text=True,
            env=environment(),
            check=False,
        )
        assert done.returncode == code, f"{command}\n{done.stdout}\n{done.stderr}"
        return done.stdout + done.stderr

    def start(self, command: str) -> subprocess.Popen[bytes]:
        words = [*self._prefix, *command.split()]
        pipe = subprocess.PIPE
        return subprocess.Popen(words, stdin=pipe, stdout=pipe, env=environment(), bufsize=0)


def on_manager(group: ManagerGroup, command: str, *variables: str) -> str:
    """Run a command inside a manager, as the commands try the addresses of the lab."""
    host = group.asked
    target = f"DOCKER_HOST=unix://{group.lab.host(host).stackd_socket}"
    return group.lab.enter(host, "env", target, *variables, *command.split()).stdout


@pytest.fixture
def laptops(group: ManagerGroup, tmp_path: Path) -> Iterator[tuple[Laptop, Laptop]]:
    """Alice, whose token names only a follower, and Bob; both are added as the manual says."""
    guide = commands("docs/guide/go-live.md")
    add_alice, add_bob = (command for command in guide if command.startswith("stack team add"))
    follower = next(host for host in MANAGERS if host != group.leader())
    alice = Laptop(group, tmp_path / "alice")
    bob = Laptop(group, tmp_path / "bob")
    try:
        token = on_manager(group, f"{add_alice} --address {group.address(follower)}")
        assert "full access" in alice.stack("team login --plain-file", typed=token)
        token = on_manager(group, add_bob, "SUDO_UID=65534")
        assert "read-only access" in bob.stack("team login --plain-file", typed=token)
        yield alice, bob
    finally:
        for person in group.rows("team", "ls"):
            group.stack("team", "rm", person["Name"])


@pytest.mark.variant(of="test_a_person_deploys_under_their_name_until_removed")
def test_colleagues_work_under_their_names_until_they_are_removed(
    group: ManagerGroup, laptops: tuple[Laptop, Laptop]
) -> None:
    alice, bob = laptops
    assert group.rows("audit", "--limit", "1")[0]["Who"] == "user nobody"
    import_small(group.lab, LAPTOP)
    (alice.home / "compose.yaml").write_text(PROJECT)
    (alice.home / "Dockerfile").write_text(f"FROM {SMALL}\nENV BUILT=yes\n")
    for page in ("first", "second"):
        (alice.home / "page").write_text(f"{page}\n")
        alice.stack("deploy --build --stable 0 team")
    assert "second" in alice.stack("logs team_web")
    alice.stack("rollback --stable 0 team")
    assert alice.stack("exec team_web cat /page") == "first\n"
    alice.stack("backup run team_data")
    assert {row["Author"] for row in group.rows("history", "team")} == {"person alice"}
    entries = group.rows("audit", "--stack", "team")
    assert {entry["Who"] for entry in entries} == {"person alice"}
    assert {"stack deploy", "stack rollback", "container exec"} <= {e["Action"] for e in entries}

    for command in ("status team", "ps team", "history team", "audit", "logs team_web"):
        bob.stack(command)
    assert "canary" not in bob.stack("service inspect team_web")
    with group.unchanged("team_web"):
        for command in ("service scale team_web=2", "exec team_web true", "cluster token manager"):
            assert "bob is read-only" in bob.stack(command, code=1)

    _survives_changes_of_managers(group, alice)

    with alice.start("exec -i team_web cat") as session:
        assert session.stdin is not None
        assert session.stdout is not None
        session.stdin.write(b"open\n")
        assert session.stdout.readline() == b"open\n"
        group.stack("team", "rm", "alice")
        wait_for("the session to end", lambda: session.poll() is not None)
        assert session.returncode != 0
    assert "rotated or removed" in alice.stack("ls", code=1)
    assert [row["Name"] for row in group.rows("team", "ls")] == ["bob"]
    group.stack("rm", "team")
    group.stack("backup", "rm", "--yes", "team_data")
    group.stack("volume", "rm", "--yes", "team_data")


def _survives_changes_of_managers(group: ManagerGroup, person: Laptop) -> None:
    """A later manager is remembered, and serves when the leader is lost."""
    on_manager(group, f"stack node promote h{PROMOTED}")
    group.wait_role(PROMOTED, "manager")
    person.stack("ls")
    file = person.home / ".docker/stackyard.json"
    stored = json.loads(file.read_text())
    newcomer = stored["managers"][group.node_of(PROMOTED)["ID"]]
    file.write_text(json.dumps({**stored, "host": newcomer}))
    assert "going on with" not in person.stack("ls")

    lost = group.leader()
    file.write_text(json.dumps({**stored, "host": f"tcp://{group.address(lost)}:2372"}))
    with healed(group):
        group.lab.kill_stackd(lost)
        group.asked = group.leader([host for host in (*MANAGERS, PROMOTED) if host != lost])
        assert "going on with" in person.stack("service scale --detach team_web=1")
        pinned = stored["token"].partition("@")[0]
        hosts = "+".join(group.address(host) for host in (lost, group.asked))
        without_login = ("env", f"STACK_TOKEN={pinned}@{hosts}", "stack", "ls")
        assert "going on with" in group.lab.enter(LAPTOP, *without_login).stderr
