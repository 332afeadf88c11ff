"""Logs of containers on any host are read through the manager."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tools.lab.cluster import Cluster, Task, wait_for

LINES = "echo out; echo err >&2; sleep 1000"
COUNTING = "n=0; while :; do n=$((n+1)); echo line $n; sleep 0.2; done"


def _create(cluster: Cluster, script: str, *options: str, replicas: int = 3) -> None:
    cluster.docker(
        *("service", "create", "--quiet", "--detach", "--no-resolve-image", "--name", "web"),
        *("--network", "host", "--replicas", str(replicas), "--replicas-max-per-node", "1"),
        *options,
        *("stackyard/test:1", "sh", "-c", script),
    )
    cluster.wait_running("web", replicas)


def _logs(cluster: Cluster, *options: str) -> list[str]:
    done = cluster.docker("service", "logs", *options, "web")
    return sorted((done.stdout + done.stderr).splitlines())


@contextmanager
def _following(cluster: Cluster, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    target = f"unix://{cluster.lab.host(1).stackd_socket}"
    command = ["docker", "-H", target, "service", "logs", "--follow", *arguments]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as p:
        try:
            yield p
        finally:
            p.kill()


def _read_until(process: subprocess.Popen[str], wanted: str) -> list[str]:
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        lines.append(line)
        if wanted in line:
            return lines
    raise AssertionError(f"the log ended without {wanted!r}: {lines}")


def test_lines_of_all_hosts_are_in_one_log(cluster: Cluster) -> None:
    _create(cluster, LINES)
    lines = wait_for("all lines", lambda: len(found := _logs(cluster)) == 6 and found)
    for host in (1, 2, 3):
        mine = [line for line in lines if f"@h{host} " in line]
        assert [line.rpartition("| ")[2] for line in mine] == ["err", "out"]
    task = cluster.running_tasks("web")[0]
    alone = cluster.docker("service", "logs", "--raw", task.id)
    assert (alone.stdout, alone.stderr) == ("out\n", "err\n")
    stamped = cluster.docker("service", "logs", "--raw", "--timestamps", task.id).stdout
    moment, _, text = stamped.partition(" ")
    assert (len(moment), moment[-1], text) == (30, "Z", "out\n")

    assert len(_logs(cluster, "--tail", "1")) == 3, "one line of each task"
    assert _logs(cluster, "--since", "4000000000") == []

    ours = cluster.stack("service", "logs", "web")
    tasks = [f"web.{task.slot}@{task.node}" for task in cluster.running_tasks("web")]
    assert sorted(ours.stdout.splitlines()) == sorted(f"{task} | out" for task in tasks)
    assert sorted(ours.stderr.splitlines()) == sorted(f"{task} | err" for task in tasks)


def test_a_followed_log_includes_new_tasks_and_survives_the_loss_of_a_node(
    cluster: Cluster,
) -> None:
    _create(cluster, COUNTING, "--restart-delay", "2s")  # meanwhile the task is only prepared
    with _following(cluster, "--tail", "1", "web") as process:
        for host in (1, 2, 3):
            _read_until(process, f"@h{host} ")
        [container] = [c for c in cluster.containers("web") if c.host == 2]
        cluster.docker("kill", container.id, host=2)
        [fresh] = [t for t in _wait_for_three(cluster, container.id) if t.node == "h2"]
        _read_until(process, fresh.id[:12])
        cluster.lab.kill_stackd(3)
        _read_until(process, "node h3 is not available")
        cluster.lab.start_stackd(3)
        _read_until(process, "@h3 ")
        cluster.docker("service", "rm", "web")
        assert process.wait(timeout=60) == 0


def _wait_for_three(cluster: Cluster, without: str) -> list[Task]:
    cluster.wait_running("web", 3, without=[without])
    return cluster.running_tasks("web")
