"""A deleted file comes back as the guide says, and Ctrl-C takes back a restore that was a mistake."""

import re
import signal
import subprocess

import pytest

from tools.lab.cluster import MANAGER, environment, lean, wait_for
from tools.lab.host import ROOT

GUIDE = ROOT / "docs/guide/when-it-breaks.md"
PROGRAM = str(ROOT / ".venv/bin/stack")
# The container ends only when the test lets it, which keeps a restore from being decided.
SERVE = "trap 'while test -e /hold; do sleep 0.2; done; exit' TERM; sleep 100000 & wait"


def in_uploads(cluster, script):
    [container] = cluster.wait_running("shop_web", 1)
    return cluster.enter(container, "sh", "-c", f"cd /app/uploads && {script}").stdout.split()


def client_environment(cluster):
    usual = environment()
    socket = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    return usual | {"DOCKER_HOST": socket, "PATH": f"{ROOT}/.venv/bin:{usual['PATH']}"}


@pytest.fixture
def backup_id(cluster):
    """The backup has only logo.png, and the volume only newer.png."""
    web = lean() | {"volumes": ["uploads:/app/uploads"], "command": ["sh", "-c", SERVE]}
    web["stop_grace_period"] = "2m"
    volumes = {"uploads": {"x-stack": {"backups": 1, "every": "744h", "verify": False}}}
    file = cluster.compose_file({"services": {"web": web}, "volumes": volumes})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    in_uploads(cluster, "echo logo > logo.png")
    cluster.stack("backup", "run", "shop_uploads")
    in_uploads(cluster, "rm logo.png; echo newer > newer.png")
    yield cluster.rows("backup", "ls", "shop_uploads")[0]["ID"]
    cluster.restore()
    cluster.stack("backup", "rm", "shop_uploads")


def test_one_file_comes_back_beside_newer_ones(cluster, backup_id, tmp_path):
    block = re.search(r"## Get one file back.*?```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    script = block[1].replace(" ID ", f" {backup_id} ")
    before = cluster.container_ids("shop_web")
    subprocess.run(
        ["bash", "-eo", "pipefail", "-c", script],
        env=client_environment(cluster),
        cwd=tmp_path,
        check=True,
    )
    assert in_uploads(cluster, "cat *") == ["logo", "newer"]
    assert cluster.container_ids("shop_web") == before


def restore_with_signal(cluster, backup_id, number):
    """Send the command a signal while the service stops, and return its exit code and last words."""
    [container] = cluster.wait_running("shop_web", 1)
    cluster.enter(container, "touch", "/hold")
    with subprocess.Popen(
        [PROGRAM, "backup", "restore", "--stack", "shop", "--id", backup_id],
        env=client_environment(cluster),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as command:
        wait_for(
            "the stop",
            lambda: all(
                t.desired != "running" or t.state != "running" for t in cluster.tasks("shop_web")
            ),
        )
        command.send_signal(number)
        said = command.stderr.readline()
        cluster.enter(container, "rm", "/hold")
        command.communicate()
    wait_for("the container to end", lambda: container.id not in cluster.container_ids("shop_web"))
    return command.returncode, said


def test_an_interrupt_cancels_a_restore_and_a_lost_connection_does_not(cluster, backup_id):
    code, said = restore_with_signal(cluster, backup_id, signal.SIGINT)
    assert (code, said) == (130, "shop: cancelled: no data was replaced or moved\n")
    assert in_uploads(cluster, "ls") == ["newer.png"]
    restore_with_signal(cluster, backup_id, signal.SIGKILL)
    assert in_uploads(cluster, "ls") == ["logo.png"]
