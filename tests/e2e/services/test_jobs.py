"""Jobs of Docker's client on three hosts."""

from typing import Any

from tools.lab.cluster import HOSTS, Cluster, wait_for

IMAGE = "stackyard/test:1"
OPTIONS = ("--no-resolve-image", "--restart-delay", "1s", "--network", "host")


def create(cluster: Cluster, mode: str, *options: str, command: str) -> None:
    cluster.docker(
        "service", "create", "--name", "job", "--mode", mode, *OPTIONS, *options,
        IMAGE, "sh", "-c", command,
    )  # fmt: skip


def completed(cluster: Cluster) -> list[Any]:
    """Slot and node of the tasks of the present iteration that have run to their end."""
    iteration = cluster.service("job")["JobStatus"]["JobIteration"]
    done = [
        task
        for task in cluster.api("GET", "/tasks")
        if task["JobIteration"] == iteration and task["Status"]["State"] == "complete"
    ]
    return sorted((task.get("Slot", 0), task["DesiredState"]) for task in done)


def test_a_replicated_job_completes(cluster: Cluster) -> None:
    # not detached: the client waits for the last completion
    create(cluster, "replicated-job", "--replicas", "3", "--max-concurrent", "2", command="sleep 1")
    assert completed(cluster) == [(slot, "complete") for slot in range(3)]
    listed = cluster.docker("service", "ls", "--format", "{{.Mode}} {{.Replicas}}").stdout
    assert listed.strip() == "replicated job 0/2 (3/3 completed)"
    wait_for("its containers to have ended", lambda: not cluster.containers("job"))
    # any change of its spec runs it again
    cluster.docker("service", "update", "--force", "--no-resolve-image", "job")
    assert cluster.service("job")["JobStatus"]["JobIteration"] == {"Index": 1}
    assert completed(cluster) == [(slot, "complete") for slot in range(3)]
    cluster.docker("service", "rm", "job")
    wait_for("its tasks to go", lambda: not cluster.api("GET", "/tasks"))


def test_a_deployment_waits_until_its_job_has_completed(cluster: Cluster) -> None:
    policy = {"condition": "on-failure", "delay": "1s", "max_attempts": 1}
    job = {
        "image": IMAGE,
        "network_mode": "host",
        "command": "sh -c 'sleep 1'",
        "deploy": {"mode": "global-job"},
    }
    said = cluster.deploy("jobs", {"everywhere": job})
    assert f"jobs_everywhere: {len(HOSTS)}/{len(HOSTS)} completed" in said.stdout
    tasks = {task.id for task in cluster.tasks("jobs_everywhere")}
    cluster.deploy("jobs", {"everywhere": job})
    assert {task.id for task in cluster.tasks("jobs_everywhere")} == tasks  # not run again
    changed = {**job, "environment": {"A": "1"}}
    said = cluster.deploy("jobs", {"everywhere": changed})
    assert f"jobs_everywhere: {len(HOSTS)}/{len(HOSTS)} completed" in said.stdout
    assert {task.id for task in cluster.tasks("jobs_everywhere")} != tasks
    deploy = {"mode": "replicated-job", "replicas": 1, "restart_policy": policy}
    broken = {"image": IMAGE, "network_mode": "host", "command": "sh -c 'exit 4'", "deploy": deploy}
    said = cluster.deploy("jobs", {"everywhere": changed, "broken": broken}, code=3)
    assert "jobs_broken: " in said.stderr
    assert cluster.service_names() == {"jobs_everywhere"}
