"""Compose's options of `up`, `down`, `rm`, `ps`, `logs` and others, as far as the client decides."""

import time
from pathlib import Path
from typing import Any

import pytest

from stack.cli.stacks.container_states import tasks_in
from stack.console.points_in_time import unix_time_of
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.compose_verbs import NOW, UP, replicas, specs

FILE = """
services:
  web: {image: i, deploy: {replicas: 2}, depends_on: [db]}
  db: {image: i}
  tool: {image: i, profiles: [tools], networks: [back], configs: [conf]}
networks: {back: }
configs: {conf: {content: text}}
"""
OLD = "sha256:" + "a" * 64
NEW = "sha256:" + "b" * 64


@pytest.fixture(autouse=True)
def project(cli: Cli) -> None:
    write(FILE)


def write(text: str) -> None:
    Path("docker-compose.yml").write_text(text)


def image(cli: Cli, service: str) -> str:
    return specs(cli)[f"shop_{service}"]["TaskTemplate"]["ContainerSpec"]["Image"]


@pytest.mark.parametrize(
    ("words", "left"),
    [
        ("up -d --remove-orphans", "db tool web"),
        ("up -d --remove-orphans db", "db tool web"),
        ("up -d --prune", "db web"),
        ("deploy --prune", "db web"),
        ("deploy --remove-orphans", "db web"),
    ],
)
def test_orphans_are_only_the_services_that_the_file_lacks(cli: Cli, words: str, left: str) -> None:
    write(FILE.replace("services:", "services:\n  old: {image: i}"))
    cli("--profile", "tools", *UP)
    write(FILE)
    cli(*words.split(), *NOW)
    assert sorted(specs(cli)) == [f"shop_{name}" for name in left.split()]
    assert ("shop_back" in cli("network", "ls")) == ("tool" in left)


def test_a_scale_lasts_until_the_next_deployment(cli: Cli) -> None:
    cli(*UP, "--scale", "web=4", "--scale", "db=0")
    assert replicas(cli) == {"shop_web": 4, "shop_db": 0}
    cli(*UP)
    assert replicas(cli) == {"shop_web": 2, "shop_db": 1}


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("-d --scale web", "expected SERVICE=REPLICAS"),
        ("-d --scale wbe=2", "no such service: wbe"),
        ("-d --scale web=2 db", "no such service: web"),
        ("-d --scale all=2", "all is global"),
        ("-d --no-recreate --force-recreate", "--no-recreate excludes"),
        ("-d --no-recreate -V", "--no-recreate excludes"),
        ("-d --prune db", "use only --remove-orphans"),
        ("-d --pull always --resolve-image never", "exclude each other"),
        ("-d --timeout 5 --wait-timeout 5", "write -t SECONDS"),
        ("-d --exit-code-from web", "leave out -d"),
        ("--exit-code-from wbe", "no such service: wbe"),
        ("-d -t -1", "-t"),
    ],
)
def test_up_refuses_options_that_it_cannot_follow(cli: Cli, words: str, said: str) -> None:
    write(FILE.replace("services:", "services:\n  all: {image: i, deploy: {mode: global}}"))
    cli("up", *words.split(), code=2)
    assert said in cli.err
    assert not specs(cli)


def test_no_recreate_starts_and_creates_but_applies_no_change(cli: Cli) -> None:
    cli(*UP, "db")
    before = specs(cli)["shop_db"]
    cli("stop")
    write(FILE.replace("db: {image: i}", "db: {image: j, configs: [conf]}"))
    assert "shop_conf" not in cli(*UP, "--no-recreate")
    assert specs(cli)["shop_db"] == before
    assert replicas(cli) == {"shop_web": 2, "shop_db": 1}


def test_dependencies_are_recreated_on_request(cli: Cli) -> None:
    cli(*UP)
    cli(*UP, "--always-recreate-deps", "web")
    forced = {name: one["TaskTemplate"]["ForceUpdate"] for name, one in specs(cli).items()}
    assert forced == {"shop_web": 0, "shop_db": 1}


def test_a_dry_run_changes_nothing_and_succeeds(cli: Cli) -> None:
    assert "shop_web" in cli("up", "--dry-run", "--quiet-pull", "-y")
    assert not specs(cli)


@pytest.mark.slow
def test_wait_timeout_ends_the_wait(cli: Cli) -> None:
    cli.engine.outcome = lambda _: {"State": "starting"}
    cli("up", "--wait", "--wait-timeout", "1", *NOW, code=5)


@pytest.mark.parametrize(("pull", "digest"), [("always", NEW), ("missing", OLD), ("never", OLD)])
def test_pull_decides_whether_a_moved_tag_is_followed(cli: Cli, pull: str, digest: str) -> None:
    cli(*UP, "db")
    cli.engine.digests = {"i:latest": NEW}
    cli(*UP, "--pull", pull)
    assert {image(cli, "db"), image(cli, "web")} == {f"i:latest@{digest}"}
    assert "warning" not in cli.err


def test_pull_never_refuses_an_image_that_the_cluster_lacks(cli: Cli) -> None:
    cli(*UP, "--pull", "never", code=1)
    assert not specs(cli)
    cli(*UP, "--pull", "missing")
    assert image(cli, "db").endswith(OLD)


@pytest.mark.parametrize(
    "words",
    ["stop -t 5", "restart -t 5", "down -t 5", "up -d -t 5 --scale web=1", "down --rmi all"],
)
def test_docker_swarm_changes_nothing_for_an_option_that_it_lacks(cli: Cli, words: str) -> None:
    cli(*UP)
    before = specs(cli)
    cli(*words.split(), code=1)
    assert "not supported by Docker Swarm" in cli.err
    assert specs(cli) == before


def test_restart_refuses_no_deps_if_a_dependent_would_follow(cli: Cli) -> None:
    cli(*UP)
    cli("restart", "--no-deps", "db", *NOW)
    write(FILE.replace("[db]", "{db: {condition: service_started, restart: true}}"))
    cli(*UP)
    cli("restart", "--no-deps", "db", *NOW, code=2)
    assert "shop_web has 'restart: true'" in cli.err


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("rm", 2),
        ("rm -f", 0),
        ("rm -fv", 0),
        ("rm web", 0),
        ("rm -y web", 0),
        ("rm -f web tool", 0),
        ("rm -f shop", 2),
        ("rm -fs shop", 2),
        ("rm -f nothing", 1),
        ("down shop", 2),
        ("down tool", 0),
        ("down web nothing", 1),
    ],
)
def test_a_habit_of_compose_takes_no_running_service_down(cli: Cli, words: str, code: int) -> None:
    cli(*UP)
    before = specs(cli)
    cli(*words.split(), code=code)
    assert specs(cli) == before


@pytest.mark.parametrize("commands", ["stop web; rm -f", "stop; rm web", "rm -sf web", "down web"])
def test_one_service_is_removed(cli: Cli, commands: str) -> None:
    cli(*UP)
    for command in commands.split(";"):
        cli(*command.split())
    assert list(specs(cli)) == ["shop_db"]


def test_a_service_that_was_scaled_since_its_stop_is_not_removed(cli: Cli) -> None:
    cli(*UP)
    cli("stop", "web")
    cli("service", "scale", "-d", "web=1")
    cli("rm", "-f")
    assert replicas(cli) == {"shop_web": 1, "shop_db": 1}


def test_down_removes_only_the_volumes_that_no_other_service_needs(cli: Cli) -> None:
    write("""
services:
  web: {image: i, volumes: ["own:/a", "both:/b"]}
  db: {image: i, volumes: ["both:/b"]}
volumes: {own: , both: , unused: }
""")
    cli(*UP)
    users = {"own": ["shop_web"], "both": ["shop_db", "shop_web"], "unused": []}
    cli.engine.volumes = [
        {"Name": f"shop_{name}", "Node": "alpha", "Use": "data", "Services": services}
        for name, services in users.items()
    ]
    cli("down", "-v", "web", code=2)
    assert "--yes to destroy shop_own on alpha\n" in cli.err
    assert len(specs(cli)) == 2


def test_ps_lists_services_by_their_state(cli: Cli) -> None:
    assert cli("ps", "--services") == ""
    cli("ps", "-a")
    cli(*UP)
    cli("stop", "web")
    assert cli("ps", "--services") == "db\n"
    assert cli("ps", "-a", "--services") == "db\nweb\n"
    assert cli("ps", "--services", "--filter", "status=exited") == "web\n"
    assert len(cli("ps", "-q", "--status", "running").split()) == 1
    cli("ps", "--filter", "status=up", code=2)


@pytest.mark.parametrize(
    ("history", "state"),
    [
        ("failed running", "running"),
        ("failed ready", "restarting"),
        ("shutdown preparing", "created"),
        ("failed complete", "exited"),
        ("rejected", "dead"),
    ],
)
def test_a_replica_has_one_state_whatever_its_history(history: str, state: str) -> None:
    tasks: list[Any] = [
        {"ServiceID": "web", "Slot": 1, "CreatedAt": str(at), "Status": {"State": one}}
        for at, one in enumerate(history.split())
    ]
    others = {"running", "restarting", "created", "exited", "dead"} - {state}
    assert tasks_in([state], tasks) == tasks[-1:]
    assert tasks_in(others, tasks) == []


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("1970-01-02T01:00:00", 86400),
        ("1970-01-02T01:00", 86400),
        ("1970-01-02", 82800),
        ("1970-01-02T00:00:00.500000000Z", 86400.5),
        ("1970-01-02T02:00:00+02:00", 86400),
        ("1970-01-02+02:00", 79200),
        ("1h", 96400),
        ("12.5", 12.5),
    ],
)
def test_a_time_is_a_local_date_an_age_or_a_unix_time(text: str, seconds: float) -> None:
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", "CET-1")
            time.tzset()
            assert float(unix_time_of("--since", text, lambda: 100_000)) == seconds
    finally:
        time.tzset()


def test_logs_selects_a_replica_and_a_span_of_time(cli: Cli) -> None:
    cli(*UP)
    web = cli.engine.tasks[-2:]
    lines = [
        f"2099-12-29T{hour}:00:00.000000000Z com.docker.swarm.task.id={task['ID']} {hour}/{task['Slot']}\n"
        for hour in (18, 20)
        for task in web
    ]
    cli.engine.log = b"".join(b"\1\0\0\0" + len(one).to_bytes(4) + one.encode() for one in lines)
    until = ("logs", "-f", "--no-log-prefix", "--until", "2099-12-29T19:00:00Z")
    assert cli(*until, "web") == "18/1\n18/2\n"
    assert cli(*until, "--index", "2", "web") == "18/2\n"
    cli(*until, "--index", "3", "web", code=1)
    cli(*until, "--index", "1", code=2)
    cli("logs", "--until", "2026-13-01", "web", code=2)
    assert "--until: '2026-13-01' is no time" in cli.err


@pytest.mark.parametrize("words", ["exec --index 3 web true", "cp --index 3 web:/a a"])
def test_an_index_never_falls_back_to_another_replica(cli: Cli, words: str) -> None:
    cli(*UP)
    cli(*words.split(), code=1)
    assert "no task shop_web.3 runs" in cli.err


def test_a_run_sends_its_variables_capabilities_and_ports(cli: Cli) -> None:
    write("services: {db: {image: i, cap_add: [NET_ADMIN], ports: ['5432:5432']}}")
    Path("more.env").write_text("A='from file'\nB=2\n")
    cli(*UP)
    options = "--env-from-file more.env -e B=3 --cap-drop net_admin --cap-add SYS_TIME"
    cli("run", *options.split(), "-p", "127.0.0.1:8080:80", "db", "true", code=1)
    spec = cli.engine.bodies[-1]["Services"][0]["Spec"]
    container = spec["TaskTemplate"]["ContainerSpec"]
    assert container["Env"] == ["A=from file", "B=3"]
    assert container["CapabilityAdd"] == ["CAP_SYS_TIME"]
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == [8080]
    assert '"host_ips":["127.0.0.1"]' in str(spec["Labels"])
