"""`up`, `down`, `stop`, `start`, `restart` and `pull`, and the short names of services."""

from pathlib import Path
from typing import Any

import pytest

from stack.engine_api.stopping import start_spec, stop_spec
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.compose_verbs import NOW, UP, replicas, specs

FILE = """
services:
  web: {image: i, deploy: {replicas: 3}, depends_on: [db], links: ["db:sql"], configs: [conf]}
  db: {image: i}
  tool: {image: i, profiles: [tools]}
  other: {image: i, profiles: [tools]}
configs: {conf: {content: text}}
"""


@pytest.fixture(autouse=True)
def project(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(FILE)


@pytest.mark.parametrize(
    ("words", "deployed"),
    [("", "db web"), ("web", "db web"), ("db", "db"), ("--no-deps web", "web"), ("tool", "tool")],
)
def test_up_deploys_the_named_services_and_what_they_need(
    cli: Cli, words: str, deployed: str
) -> None:
    cli(*UP, *words.split())
    assert sorted(specs(cli)) == [f"shop_{name}" for name in deployed.split()]
    assert ("shop_conf" in cli("configs", "ls")) == ("web" in deployed)


ANONYMOUS = [{"Name": "a" * 64, "Destination": "/data", "RW": True}]


@pytest.mark.parametrize(
    ("state", "containers", "refusal"),
    [
        ("running", [403, 403, 403], ""),
        ("running", [404, 404, 404], ""),
        ("failed", [404, 500, 404], ""),
        ("running", [500, ANONYMOUS, 500], "volume at /data"),
        ("failed", [ANONYMOUS] * 3, "volume at /data"),
        ("running", [500, [], 500], ""),
        ("failed", [[], [], []], ""),
        ("failed", [404, 404, 404], ""),
    ],
)
def test_stop_and_restart_refuse_only_for_an_anonymous_volume_that_no_node_keeps(
    cli: Cli, state: str, containers: list[Any], refusal: str
) -> None:
    cli(*UP, "--no-deps", "web")
    cli.engine.audit = []  # as stackd, which reaches the containers of all nodes
    for task, mounts in zip(cli.engine.tasks, containers, strict=True):
        task["Status"] = {"State": state, "ContainerStatus": {"ContainerID": task["ID"]}}
        cli.engine.mounts[task["ID"]] = mounts
    before = specs(cli)
    for verb in ("stop", "restart") if refusal else ():
        cli(verb, code=1)
        assert refusal in cli.err
        assert specs(cli) == before
    cli("stop", *["-V"] * bool(refusal))
    assert replicas(cli) == {"shop_web": 0}


def test_a_linked_service_is_said_to_restart_with_its_dependency(cli: Cli) -> None:
    linked = FILE.replace("depends_on: [db], ", "")
    Path("docker-compose.yml").write_text(linked)
    cli(*UP)
    Path("docker-compose.yml").write_text(linked.replace("db: {image: i}", "db: {image: j}"))
    assert "Service shop_web is unchanged, but restarts if shop_db does" in cli(*UP)
    assert "restarts" not in cli(*UP)


def test_a_service_is_the_same_alone_as_in_the_whole_project(cli: Cli) -> None:
    cli(*UP, "db")
    alone = specs(cli)["shop_db"]
    cli(*UP)
    assert specs(cli)["shop_db"] == alone


def test_up_refuses_unknown_services_and_pruning_a_part(cli: Cli) -> None:
    cli(*UP, "wbe", code=1)
    assert "no such service: wbe; the project has web, db" in cli.err
    cli(*UP, "--prune", "db", code=2)
    assert not specs(cli)


def test_force_recreate_restarts_only_named_services_that_were_kept(cli: Cli) -> None:
    for expected in (0, 1):
        cli(*UP, "--force-recreate", "web")
        forced = {name: s["TaskTemplate"].get("ForceUpdate", 0) for name, s in specs(cli).items()}
        assert forced == {"shop_web": expected, "shop_db": 0}


@pytest.mark.parametrize("command", ["start", "start web", "restart", "up -d"])
def test_services_that_were_stopped_twice_return_with_their_replicas(
    cli: Cli, command: str
) -> None:
    cli(*UP)
    cli("stop")
    assert cli.err == "shop_web stopped\nshop_db stopped\n"
    cli("stop")
    assert replicas(cli) == {"shop_web": 0, "shop_db": 0}
    cli(*command.split(), *NOW)
    assert replicas(cli) == {"shop_web": 3, "shop_db": 1}
    assert "stopped" not in str(specs(cli))


def test_start_keeps_a_number_that_was_set_since_the_stop(cli: Cli) -> None:
    cli(*UP)
    cli("stop", "web")
    cli("service", "scale", "web=2")
    cli("start", *NOW)
    assert replicas(cli)["shop_web"] == 2


def test_a_stop_pauses_a_job_with_the_labels_of_swarm_cronjob() -> None:
    labels = {"swarm.cronjob.enable": "true"}
    spec = {"Labels": labels, "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {}}
    stop_spec(spec)
    assert labels == {"swarm.cronjob.enable": "stopped"}
    start_spec(spec)
    assert labels == {"swarm.cronjob.enable": "true"}


@pytest.mark.parametrize(
    "command",
    [
        "stop web",
        "restart --stable 0 web",
        "service scale web=5",
        "service update --force web",
        "service rm web",
    ],
)
def test_a_short_name_changes_only_the_current_project(cli: Cli, command: str) -> None:
    cli("-p", "live", *UP)
    cli(*command.split(), code=1)
    assert "did you mean live_web?" in cli.err
    cli(*UP)
    before = specs(cli)
    cli(*command.split())
    after = specs(cli)
    assert [name for name in before if before[name] != after.get(name)] == ["shop_web"]


def test_a_named_project_never_stands_for_another_stack(cli: Cli) -> None:
    cli("-p", "live", *UP)
    Path("docker-compose.yml").unlink()
    assert "live_web" in cli("service", "ps", "web")
    cli("-p", "staging", "service", "ps", "web", code=1)


def test_options_before_the_command_choose_the_project(cli: Cli) -> None:
    Path("more.yml").write_text(f"name: $NAME\n{FILE}")
    Path("more.env").write_text("NAME=more")
    options = ("-f", "more.yml", "--env-file", "more.env", "--profile", "tools")
    cli(*UP)
    cli(*options, *UP)
    assert "more_tool" in specs(cli)
    cli("down", "-f", "more.yml", code=2)
    assert "stack -f FILE -p STACK down" in cli.err
    cli(*options, "down")
    assert sorted(specs(cli)) == ["shop_db", "shop_web"]


def test_pull_names_the_images_and_deploys_nothing(cli: Cli) -> None:
    assert cli("pull", "web") == ""
    assert "shop_web: i" in cli.err
    assert "shop_db" not in cli.err
    assert not specs(cli)


@pytest.mark.parametrize("ports", ["0", "65536", "70000:80", "0.0.0.0:80:80", "53/udp", ""])
def test_port_forward_refuses_invalid_ports(cli: Cli, ports: str) -> None:
    cli("port-forward", "db", ports, code=2)
    assert "expected [LOCAL:]PORT" in cli.err
