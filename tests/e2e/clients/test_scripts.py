"""What scripts rely on: exit codes, streams, -q, JSON members, and that nothing asks a question.

These tests hold the promise of docs/reference/compatibility.md. If one fails, a user's script fails
too, so change the product and not the test. Only the tests of advice, at the end, read wording.
"""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.engine.own_cluster import remember_cluster
from tests.e2e.clients.user_script import Script
from tests.support.docker_contexts import use_context, write_context
from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.lab import Lab

ID = rb"[0-9a-z]{12,25}\n"
BYTES = b"a\r\nb\0\xff"
OFFLINE = "--resolve-image never"
QUICK = f"{OFFLINE} --stable 0"
PLAIN = "image: 'stackyard/test:1', stop_signal: SIGKILL"
SHOP = """
x-plain: &plain {image: "stackyard/test:1", stop_signal: SIGKILL, restart: always}
services:
  web:
    <<: *plain
    command: [sh, -c, "echo to-stdout; echo to-stderr >&2; exec sleep 9999"]
    environment: {RELEASE: "${RELEASE:-one}"}
  db: {<<: *plain, volumes: ["data:/data"]}
volumes:
  data: {x-stack: {backups: 1}}
"""
APPS = {
    "good": "restart: always",
    "invalid": "ports: 80",
    "unset": "environment: {A: '${NOT_SET}'}",
    "warned": "pull_policy: never",
    "crash": "command: [sh, -c, 'exit 9'], deploy: {restart_policy: {delay: 100ms}}",
    "nowhere": "deploy: {placement: {constraints: [node.labels.disk==none]}}",
    "slow": "healthcheck: {test: 'false', start_period: 1h}",
    "tests": "command: [sh, -c, 'sleep 1; exit 6'], restart: 'no'",
    "linked": "env_file: app/.env, volumes: ['./app:/app']",
}
"""The settings of the service `app` in further compose files, by the file's name."""


@pytest.fixture(scope="module")
def one_host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster of its own, because a script must also be able to create one."""
    with Lab("scripts", subnet="10.76.90.0/24") as lab:
        lab.down()  # what a run that was killed has left
        lab.up(1, stackd=True)
        home = tmp_path_factory.mktemp("founder")
        cluster = Cluster(lab, home, hosts=[MANAGER])
        Script(cluster, home)(f"cluster init --advertise-addr {cluster.address(MANAGER)}")
        wait_for("the node", lambda: cluster.api("GET", "/nodes")[0]["Status"]["State"] == "ready")
        yield cluster


@pytest.fixture
def stack(one_host: Cluster, tmp_path: Path) -> Script:
    """A script beside the compose files, and a cluster without services and data."""
    one_host.remove_services()
    wait_for("the containers to go", lambda: not one_host.containers(all_states=True))
    one_host.remove_data()
    script = Script(one_host, tmp_path)
    (script.directory / "compose.yaml").write_text(SHOP)
    for name, settings in APPS.items():
        text = f"services: {{app: {{{PLAIN}, {settings}}}}}"
        (script.directory / f"{name}.yaml").write_text(text)
    return script


def test_a_command_that_waits_for_input_fails_these_tests(stack: Script) -> None:
    stack.limit_s = 2
    with pytest.raises(subprocess.TimeoutExpired):
        stack("secret create key -")


def test_wrong_commands_and_files_end_with_2_and_print_only_an_error(stack: Script) -> None:
    assert stack("nonsense", 2).is_only_error
    assert stack("ls --nonsense", 2).is_only_error
    assert stack("config -q -c invalid.yaml", 2).is_only_error
    assert stack("deploy -c invalid.yaml other", 2).is_only_error
    assert stack(f"deploy {QUICK} --require-variables -c unset.yaml other", 2).is_only_error


def test_a_missing_daemon_or_object_ends_with_1(stack: Script) -> None:
    assert stack("-H unix:///run/none.sock ls", 1).is_only_error
    assert stack("status none", 1).is_only_error
    assert stack("logs none", 1).is_only_error
    stack("service inspect none", 1)


def test_config_prints_only_what_is_asked_for(stack: Script) -> None:
    assert stack("config -q").lines == []
    assert sorted(stack("config --services").lines) == ["db", "web"]
    project = json.loads(stack("config --format json", RELEASE="x").data)
    assert project["name"] == "shop"
    assert project["volumes"].keys() == {"data"}
    assert project["services"]["web"]["environment"] == {"RELEASE": "x"}


def test_check_fails_for_a_warning_only_if_it_is_strict(stack: Script) -> None:
    stack("check --offline warned.yaml")
    stack("check --offline --strict warned.yaml", 1)
    stack("check --offline --strict")


def test_an_empty_cluster_lists_its_token_its_node_and_no_stack(stack: Script) -> None:
    assert re.fullmatch(rb"SWMTKN-\S+\n", stack("cluster token worker -q").data)
    template = "{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}"
    assert stack(f"node ls --format '{template}'").lines == ["h1 Ready Active Leader"]
    stack("node ls --json").rows("ID Hostname Status EngineVersion TLSStatus", Labels=dict)
    assert stack("ls -q").lines == []
    assert stack("ls --json").lines == ["[]"]


def test_a_deployment_ends_when_all_runs_and_its_repetition_changes_nothing(stack: Script) -> None:
    stack(f"deploy {QUICK} --dry-run", 10)
    assert stack("ls -q").lines == []
    events = stack(f"deploy {QUICK} --strict --output json").lines
    assert {type(json.loads(line)["event"]) for line in events} == {str}
    status = stack("status --format json shop")
    rows = status.rows("name phase reason", running=int, wanted=int, is_job=bool)
    assert [row["phase"] for row in rows] == ["running", "running"]
    assert stack("ls -q").lines == ["shop"]
    tasks = stack("ps -q shop").data
    assert re.fullmatch(ID * 2, tasks)
    stack(f"up -d {QUICK}")
    assert stack("ps -q shop").data == tasks
    assert stack(f"diff {OFFLINE} --format json").lines == ["[]"]


def test_a_plan_is_applied_and_rolled_back_and_both_leave_a_history(stack: Script) -> None:
    stack(f"deploy {QUICK}")
    stack(f"diff {OFFLINE} --format json -o plan.json", 10, RELEASE="two").rows("action kind name")
    stack(f"deploy {QUICK} --plan plan.json", RELEASE="two")
    assert stack("exec web sh -c 'echo $RELEASE'").lines == ["two"]
    assert len(stack("history --json shop").rows("Author", Number=int)) == 2
    stack("rollback --stable 0 shop")
    assert stack("exec web sh -c 'echo $RELEASE'").lines == ["one"]
    tasks = stack("ps --json shop").rows("ID Name Image Node DesiredState CurrentState Error")
    assert len(tasks) == 4
    assert re.fullmatch(ID, stack("ps -q web").data)
    assert re.fullmatch(ID * 3, stack("ps -q --all web").data)


def test_ps_prints_a_job_that_has_ended_only_with_all(stack: Script) -> None:
    text = f"services: {{job: {{{PLAIN}, command: 'echo $RELEASE', restart: 'no'}}}}"
    (stack.directory / "compose.yaml").write_text(text)
    stack(f"deploy {QUICK}", RELEASE="one")
    wait_for("the job", lambda: stack.cluster.tasks("shop_job")[-1].state == "complete")
    [task] = stack("ps -q --all job").lines
    assert stack(f"logs --raw {task}").lines == ["one"]
    assert stack("ps -q job").lines == []


def test_lists_have_their_members_and_logs_their_streams(stack: Script) -> None:
    stack(f"deploy {QUICK}")
    stack("ls --json").rows("Name Services Health")
    services = stack("services --format '{{.Name}} {{.Replicas}}' shop")
    assert sorted(services.lines) == ["shop_db 1/1", "shop_web 1/1"]
    stack("service ls --json").rows("ID Name Mode Replicas Image Ports")
    stack("service inspect shop_web").rows("ID", Version=dict, Spec=dict)
    assert stack("top shop").lines
    assert sorted(stack("logs --raw web").lines) == ["to-stderr", "to-stdout"]
    apart = stack("service logs --raw shop_web")
    assert apart.lines == ["to-stdout"]
    assert "to-stderr" in apart.errors.splitlines()
    assert stack("logs --grep absent shop").lines == []
    wait_for(  # the volume cannot get its backup on one node
        "a finding", lambda: json.loads(stack("cluster doctor --json", None).data)
    )
    doctor = stack("cluster doctor --json", None)
    severities = {row["Severity"] for row in doctor.rows("Severity Check Node Text Remedy")}
    assert doctor.code == (1 if "error" in severities else 0)


def test_commands_in_containers_pass_on_exit_codes_streams_and_bytes(stack: Script) -> None:
    stack(f"deploy {QUICK}")
    done = stack("exec web sh -c 'echo a; echo b >&2; exit 7'", 7)
    assert (done.data, done.errors) == (b"a\n", "b\n")
    assert stack("exec -T db tee /data/file", 0, BYTES).data == BYTES
    assert stack("run --rm -T web sh -c 'cat; exit 8'", 8, BYTES).data == BYTES
    stack("cp db:/data/file copy")
    assert (stack.directory / "copy").read_bytes() == BYTES


@pytest.mark.variant(of="test_no_route_gives_away_a_planted_secret")
def test_the_output_of_a_run_is_found_later_except_with_read_only_access(stack: Script) -> None:
    stack(f"up -d {QUICK} web")
    stack("run --rm web echo migrated")
    wait_for("the run to go", lambda: len(stack.cluster.containers(all_states=True)) == 1)
    [deployer] = stack("token create deployer --stack shop").lines
    [reader] = stack("token create reader --read-only").lines
    search = "logs --raw --grep migrated shop"
    assert stack(search).lines == ["migrated"]
    assert stack(search, STACK_TOKEN=deployer).lines == ["migrated"]
    assert stack(search, STACK_TOKEN=reader).lines == []
    everything = stack("logs --raw --since 1h shop", STACK_TOKEN=reader)
    assert sorted(everything.lines) == ["to-stderr", "to-stdout"]


def test_secret_create_prints_only_the_id_and_fails_the_second_time(stack: Script) -> None:
    assert re.fullmatch(ID, stack("secret create key -", 0, BYTES).data)
    stack("secret create key -", 1, BYTES)


def advised(text: str) -> str:
    """Return the arguments of the last command that a message recommends."""
    return str(re.findall(r"'stack ([^']+)'", text)[-1])


@pytest.mark.variant(of="test_down_asks_before_it_removes_volumes_and_keeps_other_data")
def test_down_and_prune_name_what_was_set_aside_and_their_advice_removes_it(stack: Script) -> None:
    stack(f"deploy {QUICK}")
    stack("volume load shop_data", 0, stack("volume save shop_data").data)
    stack("wait --stable 0 shop")
    stack("backup run shop_data")
    newest = stack("backup ls --format '{{.ID}}' shop_data").lines[0]
    stack(f"backup restore shop_data --id {newest}")
    assert "shop_db running" in stack("status --format '{{.name}} {{.phase}}' shop").lines
    assert "aside" not in stack("down -v --yes web").errors
    assert "aside" not in stack("-p other down -v --yes").errors
    removal = advised(stack("down -v --yes").errors)
    asides = stack("volume ls -q").lines
    assert len(asides) == 2
    assert removal.split() == ["volume", "rm", *asides]
    pruned = stack("volume prune")
    assert (pruned.lines, advised(pruned.errors)) == (["nothing to remove"], removal)
    [token] = stack("token create cleaner --stack shop").lines
    for_token = stack("down -v --yes", STACK_TOKEN=token).errors
    assert f"'stack {removal}'" in for_token
    assert re.search(r"on h1 until [\d :-]+ UTC", for_token)
    stack(removal)
    assert stack("volume ls -q").lines == []


def test_the_saved_cluster_is_named_after_docker_has_changed_its_context(stack: Script) -> None:
    saved = stack.variables.pop("DOCKER_HOST")
    settings = stack.home / ".docker"
    remember_cluster(saved, stack.variables)
    write_context(settings, "local", {"Host": stack.variables["STACKYARD_ENGINE"]})
    use_context(settings, "local")
    for _ in range(2):  # the first command rewrites the file, with the managers that it finds
        done = stack("node ls --format '{{.Hostname}}'")
        assert done.lines == ["h1"]
        assert done.errors.count(f"the saved cluster, {saved}") == 1
    assert "not a swarm manager" in stack("--context local node ls", 1).errors
    remember_cluster(saved, stack.variables)
    assert stack("node ls").errors == ""


@pytest.mark.parametrize("line", ["backup restore --stack ''", "exec '' true"])
def test_an_empty_name_is_reported_as_such(stack: Script, line: str) -> None:
    assert "a name is empty" in stack(line, 1).errors
