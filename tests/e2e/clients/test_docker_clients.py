"""Docker's own clients work against a manager's socket, and get clear errors from a worker."""

import contextlib
import json
from collections.abc import Iterator

import docker
import pytest
from docker.errors import APIError, NotFound
from docker.types import ServiceMode

from tools.lab.cluster import MANAGER, WORKERS, Cluster, idle, wait_for

HELLO = "compose_examples/hello/docker-compose.yml"
IMAGE = "stackyard/test:1"
WORKER_SAYS = "This node is not a swarm manager. Worker nodes can't be used to view or modify"


def test_the_docker_cli_deploys_scales_and_removes_a_stack(cluster: Cluster) -> None:
    cluster.docker("stack", "deploy", "-c", HELLO, "hello")
    containers = cluster.wait_running("hello_web", 3)
    # a container runs a moment before its server listens
    answer = wait_for("an answer", lambda: cluster.http(containers[0].host, 8080))
    assert answer.startswith("Hello from container ")

    names = cluster.docker("node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}")
    assert sorted(line.strip() for line in names.stdout.splitlines()) == [
        "h1 Ready Leader",
        "h2 Ready",
        "h3 Ready",
    ]
    [service] = cluster.docker(
        "service", "ls", "--format", "{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}}"
    ).stdout.splitlines()
    assert service == "hello_web replicated 3/3 stackyard/hello:1"
    tasks = cluster.docker("service", "ps", "hello_web", "--format", "{{.Name}} {{.Node}}")
    assert sorted(line.split()[1] for line in tasks.stdout.splitlines()) == ["h1", "h2", "h3"]
    pretty = cluster.docker("service", "inspect", "--pretty", "hello_web").stdout
    assert "Replicas:\t3" in pretty
    assert "PublishMode = host" in pretty

    assert (
        cluster.docker("stack", "ls", "--format", "{{.Name}} {{.Services}}").stdout == "hello 1\n"
    )
    listed = cluster.docker("stack", "services", "hello", "--format", "{{.Name}} {{.Replicas}}")
    assert listed.stdout == "hello_web 3/3\n"
    shown = cluster.docker("stack", "ps", "hello", "--format", "{{.Name}} {{.CurrentState}}").stdout
    assert [line.split()[:2] for line in sorted(shown.splitlines())] == [
        [f"hello_web.{slot}", "Running"] for slot in (1, 2, 3)
    ]

    cluster.docker("service", "scale", "--detach", "hello_web=1")
    cluster.wait_running("hello_web", 1)
    cluster.docker("stack", "rm", "hello")
    assert cluster.docker("stack", "ls", "--format", "{{.Name}}").stdout == ""
    wait_for("the containers to stop", lambda: not cluster.containers("hello_web"))


def test_an_unchanged_stack_needs_no_update_with_either_client(cluster: Cluster) -> None:
    cluster.stack("deploy", "-c", HELLO, "--stable", "0", "hello")
    with cluster.unchanged():
        cluster.docker("stack", "deploy", "--resolve-image", "never", "-c", HELLO, "hello")
        cluster.wait_running("hello_web", 3)


@pytest.mark.variant(of="test_an_update_replaces_two_tasks_at_a_time_with_a_delay")
def test_the_docker_cli_scales_and_waits_for_running_tasks(cluster: Cluster) -> None:
    cluster.docker("service", "create", "--name", "web", "--detach", "--network", "host", IMAGE)
    cluster.docker("service", "scale", "web=3")
    assert len(cluster.containers("web")) == 3
    before = cluster.container_ids("web")
    cluster.docker(
        *("service", "update", "--detach", "--env-add", "A=b", "--update-parallelism", "0", "web")
    )
    containers = cluster.wait_running("web", 3, without=before)
    assert all("A=b" in cluster.inspect(c)["Config"]["Env"] for c in containers)
    cluster.docker("service", "rm", "web")


def test_containers_get_their_complete_input_and_return_their_output(cluster: Cluster) -> None:
    text = "".join(f"line {number}\n" for number in range(20_000))
    for host in (MANAGER, WORKERS[0]):
        said = cluster.docker("run", "-i", "--rm", IMAGE, "cat", host=host, stdin=text)
        assert said.stdout == text
        assert said.stderr == ""
    ended = cluster.docker("run", "--rm", IMAGE, "sh", "-c", "echo no >&2; exit 7", code=7)
    assert ended.stderr == "no\n"


def test_a_worker_serves_its_engine_and_refuses_cluster_commands(
    cluster: Cluster,
) -> None:
    worker = WORKERS[0]
    assert cluster.docker("ps", host=worker).stdout.startswith("CONTAINER ID")
    for command in (
        ("node", "ls"),
        ("service", "ls"),
        ("stack", "ls"),
        ("service", "create", IMAGE),
    ):
        refused = cluster.docker(*command, host=worker, code=1)
        assert WORKER_SAYS in refused.stderr
    refused = cluster.stack("ls", host=worker, code=1)
    assert refused.stderr.startswith(f"error: {WORKER_SAYS}")
    _, managers = refused.stderr.splitlines()
    assert managers.startswith("The managers are ")
    assert "stack -H ssh://root@" in managers


@contextlib.contextmanager
def sdk(cluster: Cluster, host: int) -> Iterator[docker.DockerClient]:
    """Docker's Python SDK against a host's stackd."""
    client = docker.DockerClient(base_url=f"unix://{cluster.lab.host(host).stackd_socket}")
    with contextlib.closing(client):
        yield client


@pytest.mark.variant(of="test_docker_pys_own_tests_pass")
def test_the_python_sdk_creates_scales_and_removes_a_service(cluster: Cluster) -> None:
    with sdk(cluster, MANAGER) as client:
        assert sorted(node.attrs["Description"]["Hostname"] for node in client.nodes.list()) == [
            "h1",
            "h2",
            "h3",
        ]
        assert client.services.list() == []
        made = client.services.create(  # type: ignore[no-untyped-call]
            IMAGE, name="web", mode=ServiceMode("replicated", 1), networks=["host"]
        )
        assert [service.id for service in client.services.list()] == [made.id]
        cluster.wait_running("web", 1)
        made.reload()
        assert made.scale(2)
        cluster.wait_running("web", 2)
        assert {task["DesiredState"] for task in made.tasks({"desired-state": "running"})} == {
            "running"
        }
        made.reload()
        made.update(env=["A=b"], fetch_current_spec=True)
        wait_for(
            "the update to be over",
            lambda: all(
                "A=b" in cluster.inspect(c)["Config"]["Env"] for c in cluster.containers("web")
            ),
        )
        made.remove()
        with pytest.raises(NotFound):
            client.services.get(made.id)  # type: ignore[no-untyped-call]
        assert client.containers.run(IMAGE, ["echo", "local"], remove=True) == b"local\n"
    wait_for("the containers to stop", lambda: not cluster.containers("web"))


def test_a_worker_refuses_cluster_calls_of_the_python_sdk(cluster: Cluster) -> None:
    with sdk(cluster, WORKERS[0]) as client:
        with pytest.raises(APIError) as caught:
            client.services.list()
        assert caught.value.status_code == 503
        assert WORKER_SAYS in str(caught.value.explanation)
        assert client.info()["Swarm"]["LocalNodeState"] == "active"
        assert client.containers.list() == []


def test_docker_ps_shows_a_task_on_its_host(cluster: Cluster) -> None:
    web = {**idle(placement={"constraints": ["node.hostname==h3"]}), "image": "stackyard/hello:1"}
    cluster.deploy("hello", {"web": web})
    [container] = cluster.containers("hello_web")
    shown = cluster.docker("ps", "--format", "{{json .}}", host=3).stdout.splitlines()
    [row] = [json.loads(line) for line in shown]
    assert row["Names"].startswith("hello_web.")
    assert row["Names"].endswith(container.task)
    logs = ("logs", container.id)
    wait_for("its log", lambda: "listens on port 8080" in cluster.docker(*logs, host=3).stdout)
    inside = cluster.docker("exec", container.id, "hostname", host=3).stdout
    assert inside.strip() == container.id[:12]
