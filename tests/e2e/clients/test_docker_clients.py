"""Docker's own client works against a manager's socket, and gets clear errors from a worker."""

from tools.lab.cluster import WORKERS, Cluster, wait_for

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
