"""The commands, run whole against an Engine API on a real socket."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from stack.console.output.deploy_output import LiveView
from stack.deploy.events import EndEvent, ObjectEvent, ServiceEvent
from tests.unit.stack.cli.command_line import DEPLOY, FILE, Cli


def test_deploy_creates_missing_objects_and_waits(cli: Cli) -> None:
    assert cli(*DEPLOY).splitlines() == [
        "Creating network shop_front",
        "Creating network shop_default",
        "Creating service shop_web",
        "Creating service shop_db",
        "shop_db: 1/1 running",
        "shop_web: 2/2 running",
    ]
    assert cli.err == ""


def test_an_unchanged_deployment_sends_nothing(cli: Cli) -> None:
    cli(*DEPLOY)
    assert "Service shop_web is unchanged" in cli(*DEPLOY)
    assert cli.engine.requests == []


def test_only_changed_services_are_updated_and_prune_removes_surplus_ones(cli: Cli) -> None:
    cli(*DEPLOY)
    Path("v2.yml").write_text("services: {db: {image: i:2, stop_grace_period: 1s}}")
    out = cli(*DEPLOY, "-c", "v2.yml", "--prune", "shop")
    assert "Updating service shop_db" in out
    assert "Removing service shop_web" in out
    assert [one.split("/")[1] for one in cli.engine.requests] == [
        "services",
        "services",
        "networks",
    ]


def test_an_update_with_an_outdated_version_is_repeated_once(cli: Cli) -> None:
    cli(*DEPLOY)
    Path("v2.yml").write_text(FILE.replace("image: i,", "image: i:2,"))
    cli.engine.out_of_sequence_once = True
    cli(*DEPLOY, "-c", "v2.yml", "shop")
    assert len([one for one in cli.engine.requests if one.endswith("/update")]) == 3
    assert all(
        one["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].startswith("i:2@")
        for one in cli.engine.services.values()
    )


def test_warnings_of_server_and_file_are_printed_once_to_stderr(cli: Cli) -> None:
    cli.engine.warnings = ["unable to pin image"]
    Path("c.yml").write_text(FILE + "x-a: [$UNSET, $UNSET]\n")
    cli(*DEPLOY, "-c", "c.yml")
    assert cli.err.splitlines() == [
        "warning: c.yml:6: variable UNSET is not set, defaulting to an empty string",
        "warning: unable to pin image",
    ]


def test_an_invalid_file_changes_nothing(cli: Cli) -> None:
    Path("bad.yml").write_text("services:\n  web:\n    imagee: x\n")
    cli("deploy", "-c", "bad.yml", code=2)
    assert (
        cli.err == "error: bad.yml:3: services.web: unknown key 'imagee' (did you mean 'image'?)\n"
    )
    assert cli.engine.requests == []


def test_a_rejected_task_has_exit_code_1_and_the_reason(cli: Cli) -> None:
    advice = "Check the image's name, and deploy with --with-registry-auth."
    status = {"State": "rejected", "Err": "No such image: i:latest", "NextStep": advice}
    cli.engine.outcome = lambda _: status
    cli(*DEPLOY, code=1)
    detail = "  task shop_db.1 on alpha: No such image: i:latest\n"
    detail += f"  {advice}\n"
    reason = "error: shop_db: No such image: i:latest\n"
    assert cli.err == detail + reason + "left as deployed; `stack rm shop` removes it\n"
    cli(*DEPLOY, code=1)  # tried again; the stack was there before
    assert "left as deployed" not in cli.err


def test_deploy_prints_json_events_and_ends_with_the_result(cli: Cli) -> None:
    cli.engine.outcome = lambda _: {"State": "failed", "Err": "task: non-zero exit (3)"}
    cli.engine.log = b""
    Path("c.yml").write_text(
        "services: {a: {image: i, deploy: {restart_policy: {condition: none}}}}"
    )
    cli(*DEPLOY, "-c", "c.yml", "--output", "json", code=1)
    events = [json.loads(line) for line in cli.out.splitlines()]
    assert [one["event"] for one in events] == ["object", "object", "service", "failure", "end"]
    assert all(one["time"].endswith("+00:00") for one in events)
    assert events[2].items() >= {"name": "shop_a", "phase": "failed", "running": 0}.items()
    assert events[3]["node"] == "alpha"
    assert events[4].items() >= {"result": "failed", "exit_code": 1}.items()
    Path("bad.yml").write_text("services: {a: {imagee: i}}")
    cli(*DEPLOY, "-c", "bad.yml", "--output", "json", code=2)
    [end] = [json.loads(line) for line in cli.out.splitlines()]
    assert (end["result"], end["exit_code"]) == ("wrong", 2)


def test_the_live_view_keeps_one_line_for_each_service(capsys: pytest.CaptureFixture[str]) -> None:
    view = LiveView(lambda: 0)
    view.show(ObjectEvent(action="create", kind="service", name="web"))
    for running in (0, 1):
        for name in ("web", "db"):
            view.show(ServiceEvent(name=name, phase="starting", running=running, wanted=1))
    view.show(EndEvent(result="converged", exit_code=0))
    assert _screen(capsys.readouterr().out) == [
        "Creating service web",
        "db: 1/1 running (starting, 0 s)",
        "web: 1/1 running (starting, 0 s)",
    ]


def _screen(text: str) -> list[str]:
    """What a terminal shows after `text`, of which only "up" and "erase below" are known."""
    rows: list[str] = [""]
    for part in re.split(r"(\x1b\[\d+A\x1b\[J|\n)", text):
        if part == "\n":
            rows.append("")
        elif part.startswith("\x1b"):
            rows = [*rows[: len(rows) - 1 - int(part[2 : part.index("A")])], ""]
        else:
            rows[-1] += part
    return [row for row in rows if row]


def test_status_and_wait_show_the_state_of_a_stack(cli: Cli) -> None:
    cli("wait", "shop", code=1)
    assert cli.err == "error: nothing found in stack: shop\n"
    cli(*DEPLOY)
    assert cli("wait", "--stable", "0", "shop").splitlines() == [
        "shop_db: 1/1 running",
        "shop_web: 2/2 running",
    ]
    reason = "no suitable node (2 nodes not available)"
    cli.engine.tasks[0]["Status"] = {"State": "pending", "Err": reason}
    shown = json.loads(cli("status", "shop", "--format", "json"))
    assert [one["phase"] for one in shown] == ["running", "waiting"]
    assert shown[1]["reason"] == reason
    assert json.loads(cli("status", "shop", "--json")) == shown
    assert "1/2" in cli("status", "shop")
    cli("wait", "--timeout", "0", "shop", code=4)


def test_status_says_that_the_old_version_still_runs(cli: Cli) -> None:
    cli(*DEPLOY)
    assert "old version" not in cli("status", "shop")
    service = next(iter(cli.engine.services.values()))
    service["Condition"] = {"Phase": "updating", "Running": 0, "Wanted": 2, "Former": 2, "IsJob": False, "WaitsFor": "", "Wait": 0, "Warnings": []}  # fmt: skip
    assert cli("status", "shop").count("the old version still runs") == 1


def test_a_docker_swarm_is_refused_with_the_alternatives(cli: Cli) -> None:
    cli(*DEPLOY)
    cli.engine.is_swarm = True
    Path("docker-compose.yml").write_text("services: {web: {image: other}}")
    for command in (
        DEPLOY,
        (*DEPLOY, "--dry-run"),
        (*DEPLOY, "--preview", "shop-pr-1"),
        ("up", "--detach"),
        ("diff", "--out", "plan.json"),
        ("history", "shop"),
        ("rollback", "shop"),
        ("rm", "--yes", "shop"),
    ):
        cli(*command, code=1)
        assert f"{cli.host} is a Docker Engine, and this command needs stackd" in cli.err
        assert "`docker stack deploy`" in cli.err
        assert "`stack import`" in cli.err
        assert cli.engine.requests == []
    cli("import", "shop", "-o", "imported")
    assert "web:" in Path("imported/docker-compose.yml").read_text()
    cli("token", "ls", code=1)
    assert cli.err.startswith("error: page not found: not supported by Docker Swarm")


def test_detach_does_not_wait(cli: Cli) -> None:
    cli.engine.outcome = lambda _: {"State": "pending"}
    assert "running" not in cli("deploy", "-d")
    assert "running" not in cli("deploy", "--detach=true", "shop")
    assert "running" not in cli("deploy", "-c", "docker-compose.yml", "-d=1", "shop")
    cli(*DEPLOY, "--detach=false", "--timeout", "0", "shop", code=5)
    cli("deploy", "--detach=perhaps", code=2)


def test_a_missing_external_network_is_reported_before_any_change(cli: Cli) -> None:
    Path("c.yml").write_text(
        "services: {a: {image: i, networks: [n]}}\nnetworks: {n: {external: true}}"
    )
    cli("deploy", "-c", "c.yml", code=1)
    assert (
        cli.err
        == "error: c.yml:2: networks.n: network n is declared external and does not exist: create it\n"
    )
    assert cli.engine.requests == []


def test_objects_are_listed(cli: Cli) -> None:
    cli(*DEPLOY)
    assert cli("ls").split() == ["NAME", "SERVICES", "HEALTH", "shop", "2", "ok"]
    assert json.loads(cli("ls", "--format", "json")) == [
        {"Name": "shop", "Services": "2", "Health": "ok"}
    ]
    assert cli("services", "shop").splitlines()[2].split() == [
        "s3",
        "shop_web",
        "replicated",
        "2/2",
        "i:latest",
    ]
    assert json.loads(cli("service", "ls", "--format", "json"))[0]["Replicas"] == "1/1"
    assert cli("ps", "-q", "shop").split() == [task["ID"] for task in sorted(cli.engine.tasks, key=lambda task: (task["ServiceID"] == "s3", task["Slot"]))]  # fmt: skip
    assert "alpha" in cli("service", "ps", "shop_db")
    assert json.loads(cli("service", "inspect", "shop_db"))[0]["Spec"]["Name"] == "shop_db"


def test_objects_are_shown_by_a_template(cli: Cli) -> None:
    cli(*DEPLOY)
    assert cli("service", "inspect", "-f", "{{.Spec.Name}}", "shop_db", "shop_web") == (
        "shop_db\nshop_web\n"
    )
    wanted = "{{with .UpdateStatus}}{{.State}}{{else}}none{{end}} {{json .Spec.Mode}}"
    shown = cli("service", "inspect", "--format", wanted, "shop_db")
    assert shown.startswith("none {")
    assert cli("node", "inspect", "--format", "{{.Description.Hostname}}", "alpha") == "alpha\n"
    assert cli("cluster", "inspect", "--format", "{{.Spec.Name}}") == "default\n"
    assert cli("service", "inspect", "--format", "", "shop_db") == cli(
        "service", "inspect", "shop_db"
    )
    for form in ("pretty", "raw", "table {{.ID}}", "{{.Nope}}", "{{.ID", "{{.UpdateStatus.State}}"):
        assert cli("service", "inspect", "--format", form, "shop_db", code=2) == ""
        message = f"--format {form} is not supported: use json or a template"
        assert f"--format {form!r}: " in cli.err or message in cli.err


def test_old_tasks_are_listed_below_the_newest_of_their_slot(cli: Cli) -> None:
    cli(*DEPLOY)
    Path("v2.yml").write_text(FILE.replace("image: i,", "image: i:2,"))
    cli(*DEPLOY, "-c", "v2.yml", "shop")
    head, *lines = cli("ps", "shop").splitlines()
    names = [line[head.index("NAME") : head.index("IMAGE")].rstrip() for line in lines]
    assert names == ["shop_db.1", "\\_ shop_db.1", "shop_web.1", "\\_ shop_web.1", "shop_web.2", "\\_ shop_web.2"]  # fmt: skip
    assert {one["Name"] for one in json.loads(cli("ps", "--format", "json", "shop"))} == {
        "shop_db.1",
        "shop_web.1",
        "shop_web.2",
    }


def test_a_replaced_task_is_listed_below_the_running_one(cli: Cli) -> None:
    cli(*DEPLOY)
    running = cli.engine.tasks[0]
    cli.engine.tasks.insert(0, {**running, "ID": "other", "DesiredState": "shutdown"})
    shown = cli("ps", "-q", "shop").split()
    assert shown.index(running["ID"]) < shown.index("other")


def test_an_unknown_stack_is_reported(cli: Cli) -> None:
    cli("ps", "nope", code=1)
    assert cli.err == "error: nothing found in stack: nope\n"
    cli("services", "nope")
    assert cli.err == "Nothing found in stack: nope\n"
    cli("rm", "nope")
    assert cli.err == "Nothing found in stack: nope\n"


def test_rm_removes_the_whole_stack(cli: Cli) -> None:
    cli(*DEPLOY)
    assert cli("rm", "shop").splitlines() == [
        "Removing service shop_db",
        "Removing service shop_web",
        "Removing network shop_default",
        "Removing network shop_front",
    ]
    assert not cli.engine.services
    assert not cli.engine.networks


def test_services_are_scaled(cli: Cli) -> None:
    cli(*DEPLOY)
    assert (
        cli("service", "scale", "shop_web=5", "shop_db=0")
        == "shop_web scaled to 5\nshop_db scaled to 0\n"
    )
    assert cli.engine.bodies[0]["Mode"] == {"Replicated": {"Replicas": 5}}
    cli("service", "scale", "shop_web", code=2)
    assert cli.err == "error: invalid scale 'shop_web': expected SERVICE=REPLICAS, such as web=5\n"


def test_nodes_are_listed_and_changed(cli: Cli) -> None:
    cli.engine.nodes[0]["Description"]["StackdVersion"] = "2.0"
    assert cli("node", "ls").splitlines()[1].split() == [
        "node1",
        "*",
        "alpha",
        "Ready",
        "Active",
        "Leader",
        "20.10",
        "Unknown",
        "2.0",
    ]
    cli.engine.nodes[0]["Description"]["StackdVersion"] = "1.0"
    older = {
        **cli.engine.nodes[0],
        "ID": "node2",
        "Description": {"Hostname": "beta", "StackdVersion": "0.9"},
    }
    away = {"State": "down", "Message": "cannot reach the local Docker Engine"}
    cli.engine.nodes += [older, {**older, "ID": "node3", "Status": away}]
    cli("node", "ls")
    assert cli.err.splitlines() == [
        "warning: beta is down: cannot reach the local Docker Engine",
        "warning: nodes run different releases of stackd: 1.0 on alpha; 0.9 on beta",
    ]
    del cli.engine.nodes[1:]
    cli(
        "node",
        "update",
        "alpha",
        "--availability",
        "drain",
        "--label-add",
        "zone=a",
        "--label-add",
        "ssd",
    )
    assert cli.engine.nodes[0]["Spec"] == {
        "Role": "manager",
        "Availability": "drain",
        "Labels": {"zone": "a", "ssd": ""},
    }
    cli("node", "update", "self", "--label-rm", "zone")
    assert cli.engine.nodes[0]["Spec"]["Labels"] == {"ssd": ""}
    cli("node", "update", "self", "--label-rm", "zone", code=1)
    assert cli.err == "error: node alpha has no label 'zone'\n"
    cli("node", "update", "self", code=2)
    assert cli("node", "promote", "self") == "self: is already a manager\n"
    assert cli("node", "demote", "alpha") == "alpha: will become a worker\n"
    assert cli.engine.nodes[0]["Spec"]["Role"] == "worker"
    assert cli("node", "promote", "alpha") == "alpha: will become a manager\n"
    cli("node", "inspect", "beta", code=1)
    assert cli.err == "error: node beta not found\n"


def test_a_node_that_joined_again_is_distinguished_from_its_old_entry(cli: Cli) -> None:
    former = {**cli.engine.nodes[0], "ID": "node0", "Status": {"State": "down"}}
    cli.engine.nodes.append(former)
    cli("node", "rm", "alpha", code=1)
    assert cli.err == (
        "error: node alpha is ambiguous (2 matches found); use an ID: "
        "node0 (alpha, Down), node1 (alpha, Ready)\n"
    )


@pytest.mark.parametrize(
    ("labels", "address", "is_said"),
    [
        ({"com.stackyard.ssh": "root@lost"}, "10.0.0.9", True),
        ({"com.stackyard.ssh": "root@lost"}, "10.0.0.1", False),  # it has joined again
        ({}, "10.0.0.9", False),
    ],
)
def test_the_removal_of_an_added_host_says_how_to_close_its_ports(
    cli: Cli, labels: dict[str, str], address: str, is_said: bool
) -> None:
    status = {"State": "down", "Addr": address}
    cli.engine.nodes[0]["ManagerStatus"]["Addr"] = "10.0.0.1:2377"
    lost = {"ID": "lost", "Description": {"Hostname": "lost"}, "Spec": {"Labels": labels}}
    cli.engine.nodes.append({**lost, "Status": status})
    assert cli("node", "rm", "lost") == "lost\n"
    assert cli.err.endswith(f"run 'stack node close-ports {address}'\n") == is_said


def test_ports_are_not_closed_to_a_node_or_to_what_is_no_address(cli: Cli) -> None:
    cli.engine.nodes[0]["ManagerStatus"]["Addr"] = "10.0.0.1:2377"
    cli("node", "close-ports", "10.0.0.9", "10.0.0.1", code=1)
    assert "10.0.0.1 is the address of node alpha" in cli.err
    cli("node", "close-ports", "any", code=2)
    assert "'any' is not an IP address" in cli.err


@pytest.mark.parametrize("command", [("init",), ("join", "--token", "SWMTKN-1-w", "10.0.0.2")])
def test_a_separate_data_path_is_said_to_need_open_ports(
    cli: Cli, command: tuple[str, ...]
) -> None:
    advertising = ("cluster", *command, "--advertise-addr", "10.0.0.1")
    cli(*advertising, "--data-path-addr", "eth1")
    assert "container traffic uses eth1, for which 'stack node add' opens no firewall" in cli.err
    cli(*advertising, "--data-path-addr", "10.0.0.1")
    assert not cli.err


def test_a_new_cluster_gets_the_chosen_address_pools(cli: Cli) -> None:
    pools = ("--default-addr-pool", "10.8.0.0/16,10.9.0.0/16", "--default-addr-pool", "10.7.0.0/16")
    cli("cluster", "init", *pools, "--default-addr-pool-mask-length", "22")
    assert cli.engine.bodies[0]["DefaultAddrPool"] == ["10.8.0.0/16", "10.9.0.0/16", "10.7.0.0/16"]
    assert cli.engine.bodies[0]["SubnetSize"] == 22
    cli("cluster", "init", *pools, "--force-new-cluster", code=2)


def test_a_cluster_is_initialized_joined_and_left(cli: Cli) -> None:
    assert (
        "    stack cluster join --token SWMTKN-1-w 10.0.0.1:2377"
        in cli("cluster", "init").splitlines()
    )
    assert cli.engine.bodies[0]["ListenAddr"] == "0.0.0.0:2377"
    cli("cluster", "init", "--depose-managers", code=2)
    cli("cluster", "init", "--force-new-cluster", "--no-encrypt", code=2)
    cli("cluster", "init", "--force-new-cluster")
    assert "DeposeManagers" not in cli.engine.bodies[0]
    cli("cluster", "init", "--force-new-cluster", "--depose-managers")
    assert cli.engine.bodies[0]["DeposeManagers"] is True
    cli("cluster", "join", "--token", "SWMTKN-1-w", "10.0.0.1", "fd00::1", "[fd00::2]:9")
    assert cli.engine.bodies[0]["RemoteAddrs"] == ["10.0.0.1:2377", "[fd00::1]:2377", "[fd00::2]:9"]
    Path("token").write_text("SWMTKN-1-w\n")
    cli("cluster", "join", "--token-file", "token", "10.0.0.1")
    cli("cluster", "join", "10.0.0.1", code=2)
    assert "either --token or --token-file" in cli.err
    cli("cluster", "join", "--token", "wrong", "10.0.0.1", code=1)
    assert cli.err == "error: invalid join token\n"
    assert cli("cluster", "token", "-q", "worker") == "SWMTKN-1-w\n"
    assert cli("cluster", "token", "-q", "--rotate", "worker") == "SWMTKN-1-new\n"
    assert "SWMTKN" not in cli("cluster", "inspect")
    cli.engine.refusal = 'Use "docker swarm init" or "docker swarm join" to connect this node.'
    assert cli("cluster", "token", "worker", code=1) == ""
    assert cli.err == (
        'error: Use "stack cluster init" or "stack cluster join" to connect this node.\n'
    )
    cli("cluster", "leave", code=1)
    assert cli("cluster", "leave", "--force") == "This node left the cluster.\n"
    cli.engine.managers = 3
    assert "'stack node rm node1' on a manager" in cli("cluster", "leave", "--force")
    cli.engine.managers = 1
    directory = "/var/lib/stackyard/former/2026-12-21T153005Z"
    cli.engine.kept = {"Kept": {"Folder": directory, "Until": "2026-12-28T15:30:05Z"}}
    said = cli("cluster", "leave", "--force")
    assert f"is kept until 2026-12-28 in {directory}\n" in said
    assert f"    cp -a {directory}/. /var/lib/stackyard/\n" in said
    assert "--force-new-cluster" not in said
    cli.engine.managers = 2  # of which the other one did not let it go
    assert "--force-new-cluster" in cli("cluster", "leave", "--force")


def test_config_needs_no_cluster(cli: Cli) -> None:
    shown = json.loads(cli("config", "--format", "json"))
    assert shown["name"] == "shop"
    assert cli("config").startswith("name: shop\nservices:\n")
    assert cli.engine.requests == []


def test_usage_errors_have_one_line_and_exit_code_2(cli: Cli) -> None:
    cli("nonsense", code=2)
    assert cli.err == "error: No such command 'nonsense'. (see 'stack --help')\n"
    cli("import", code=2)
    assert cli.err.count("\n") == 1


def test_a_group_without_a_command_lists_its_commands_with_whole_summaries(cli: Cli) -> None:
    groups = ("cluster", "node", "secret", "configs", "token", "network", "service", "system")
    for group in (*groups, "backup"):
        cli(group, code=2)
        usage, _, summaries = cli.err.partition("Commands:\n")
        assert usage.startswith(f"Usage: stack {group} ")
        assert "..." not in summaries


@pytest.mark.parametrize(
    "line", ["--help", "ls", "status shop", "node ls", "config", "deploy -d --resolve-image never"]
)
def test_a_short_command_imports_no_heavy_library(cli: Cli, line: str) -> None:
    cli("deploy", "--detach", "--resolve-image", "never", "shop")
    code = (
        "import sys; from stack.cli.main import run;"
        "assert run(sys.argv[1:]) == 0;"
        "heavy = {'docker', 'grpc', 'cryptography', 'jsonschema', 'aiohttp', 'asyncio'};"
        "assert not heavy & set(sys.modules), heavy & set(sys.modules)"
    )
    command = [sys.executable, "-c", code, "-H", cli.host, *line.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
