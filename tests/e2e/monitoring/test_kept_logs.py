"""Logs are limited, outlive their containers, and are read by those who may read them."""

import stat
import subprocess
import time

import pytest

from tools.lab.cluster import WORKERS, Cluster, wait_for
from tools.soak.logs import bad_night, found, kept_directory, on_host

STAY = "trap 'exit 0' TERM; sleep 1000 & wait"


def remove(cluster: Cluster, stack: str) -> None:
    cluster.stack("rm", "--yes", stack)
    wait_for("no container", lambda: not cluster.containers(all_states=True))


def leave_a_container(cluster: Cluster, host: int, script: str) -> None:
    """Start the container of a task that nobody knows, as after a node has lost its state."""
    labels = {
        "com.stackyard.cluster": cluster.api("GET", "/swarm")["ID"],
        "com.docker.swarm.task.id": "t" * 25,
        "com.docker.swarm.service.name": "lost",
    }
    body = {"Image": "stackyard/test:1", "Cmd": ["sh", "-c", script], "Labels": labels}
    made = cluster.lab.engine(host, "POST", "/containers/create", body)
    cluster.lab.engine(host, "POST", f"/containers/{made['Id']}/start")


def test_the_first_crash_is_found_once_after_deployments_a_stop_and_a_power_cut(
    cluster: Cluster,
) -> None:
    bad_night(cluster, "night", crashes=6, deployments=2)
    assert not [one for one in cluster.tasks("night_app2") if one.state == "failed"]
    for host in WORKERS:
        assert stat.S_IMODE(kept_directory(cluster, host).stat().st_mode) == 0o700


@pytest.mark.variant(
    of="test_the_first_crash_is_found_once_after_deployments_a_stop_and_a_power_cut"
)
def test_runs_steps_and_long_lines_are_kept_and_other_drivers_are_left_alone(
    cluster: Cluster,
) -> None:
    long_line = "printf '%16380s' x; echo '<a \"needle\">'"  # the engine splits it in the needle
    step = {"command": ["sh", "-c", "echo migrated"]}
    services = {
        "web": on_host(2, f"{long_line}; {STAY}", pre_start=[step]),
        "api": on_host(3, f"{long_line}; echo more; {STAY}", logging={"driver": "local"}),
    }
    cluster.deploy("kinds", services)
    for service, config in (
        ("kinds_web", {"Type": "json-file", "Config": {"max-file": "3", "max-size": "20m"}}),
        ("kinds_api", {"Type": "local", "Config": {}}),
    ):
        [container] = cluster.wait_running(service, 1)
        assert cluster.inspect(container)["HostConfig"]["LogConfig"] == config
    whole = f'{"x":>16380}<a "needle">'
    wait_for("both", lambda: found(cluster, '<a "needle">', "--raw", "kinds") == [whole, whole])
    assert found(cluster, "more", "kinds") == ["kinds_api.1@h3 | more"]
    assert "without --first" in cluster.stack("logs", "--first-failure", "kinds", code=1).stderr
    unkept = "node h3 keeps no logs of removed containers of kinds_api: "
    assert unkept in cluster.stack("logs", "--since", "1h", "kinds").stderr
    plain = cluster.stack("logs", "kinds")
    assert "migrated" not in plain.stdout
    assert "keeps no logs" not in plain.stderr
    project = ("-f", cluster.compose_file({"services": services}), "-p", "kinds")
    cluster.stack(*project, "run", "-d", "web", "sh", "-c", "echo once; exit 4")
    cluster.stack(*project, "run", "--rm", "web", "echo", "attached")
    wait_for("the detached run", lambda: found(cluster, "once", "kinds"))
    [task] = cluster.running_tasks("kinds_web")
    remove(cluster, "kinds")
    assert found(cluster, '<a "needle">', "--raw", "kinds") == [whole]
    assert found(cluster, "migrated", task.id[:12]) == ["kinds_web.1@h2 | migrated"]
    done = cluster.stack(*project, "logs", "--grep", "once", "web")
    assert done.stdout.startswith("kinds_web-run-")
    assert "exited with code 4" in done.stderr
    assert found(cluster, "attached", "--raw", "kinds") == ["attached"]
    assert cluster.stack("logs", "--raw", "--tail", "2", "kinds").stdout == f"{whole}\n"
    assert not cluster.stack("logs", "--until", "1h", "kinds").stdout
    cluster.stack("logs", "kinds_nothing", code=1)


def test_a_token_reads_only_its_present_stack_and_a_deletion_reaches_an_absent_node(
    cluster: Cluster,
) -> None:
    def deploy(stack: str, word: str) -> None:
        cluster.deploy(stack, {"web": on_host(2, f"echo word {word}; {STAY}")})
        wait_for(word, lambda: found(cluster, f"word {word}", stack))

    def words(name: str, token: str = "", code: int = 0) -> list[str]:
        env = {"STACK_TOKEN": token} if token else None
        done = cluster.stack("logs", "--raw", "--grep", "word", name, env=env, code=code)
        return done.stdout.split()[1::2]

    token = cluster.stack("token", "create", "logs", "--stack", "mine", "--expires", "1h").stdout
    token = token.strip()
    deploy("mine", "earlier")
    deploy("other", "foreign")
    old_tasks = [cluster.running_tasks(f"{stack}_web")[0].id for stack in ("mine", "other")]
    cluster.stack("rm", "--yes", "other")
    remove(cluster, "mine")
    deploy("mine", "stopped")
    cluster.stack("-p", "mine", "stop")
    wait_for("no container", lambda: not cluster.containers(all_states=True))
    deploy("mine", "present")
    assert words("mine") == ["earlier", "stopped", "present"]
    assert cluster.stack("logs", "--raw", "mine").stdout == "word stopped\nword present\n"
    follow = ("--follow", "--grep", "word", "--until", str(time.time() + 3))  # noqa: TID251
    followed = cluster.stack("logs", "--raw", *follow, "mine").stdout
    assert followed == "word earlier\nword stopped\nword present\n"
    assert words("mine", token) == words("mine_web", token) == ["stopped", "present"]
    for name in ("other", "other_web", *old_tasks):
        assert words(name, token, code=1) == []
    cluster.stack("cluster", "logs", "rm", "other", env={"STACK_TOKEN": token}, code=1)
    cluster.stack("token", "rm", "logs")

    kept = kept_directory(cluster, 2)
    cluster.lab.kill_stackd(2)
    cluster.wait_for_node(2, "down")
    assert "node h2" in cluster.stack("logs", "mine").stderr
    assert "node h2" in cluster.stack("cluster", "logs", "rm", "mine").stderr
    leave_a_container(cluster, 2, f"echo word leftover; {STAY}")
    cluster.lab.start_stackd(2)
    cluster.wait_for_node(2, "ready")
    remove(cluster, "mine")

    def is_on_disk(word: str) -> bool:
        search = ["zgrep", f"word {word}", "/dev/null", *kept.glob("*/*log*")]
        return bool(subprocess.run(search, capture_output=True, check=False).stdout)

    wait_for("the deletion", lambda: not is_on_disk("earlier") and not is_on_disk("present"))
    assert is_on_disk("foreign")
    assert words("other") == ["foreign"]
    assert words("lost") == ["leftover"]
    assert "0s" in cluster.stack("cluster", "logs", "limit", "--max-age", "0").stdout
    try:
        wait_for("the expiry", lambda: not any(kept.iterdir()))
    finally:
        cluster.stack("cluster", "logs", "limit", "--max-age", "7d")


def test_standard_error_can_be_piped_and_searched_with_context_in_any_case(
    cluster: Cluster,
) -> None:
    lines = "start ERROR trace1 trace2 quiet Warning end"
    cluster.deploy("errors", {"web": on_host(2, f"printf '%s\\n' {lines} >&2; {STAY}")})

    def logs(*options: str) -> str:
        return " ".join(cluster.stack("logs", "--raw", *options, "errors").stdout.split())

    wait_for("all lines", lambda: logs() == lines)
    assert not cluster.stack("service", "logs", "errors_web").stdout
    assert logs("--grep", "error") == ""
    assert logs("--grep", "error", "-i", "-A", "2") == "ERROR trace1 trace2"
    assert logs("--grep", "ERROR", "--grep", "Warning", "-B1") == "start ERROR quiet Warning"
    assert logs("--grep", "trace", "-C1") == "ERROR trace1 trace2 quiet"
    assert logs("--grep", "TRACE", "-i", "--tail", "1") == "trace2"
    assert "add --grep" in cluster.stack("logs", "-i", "errors", code=2).stderr
