"""What a reboot says and waits for, and which round a second run continues."""

from typing import Any

import pytest

from stack.deploy.draining.node_data import NodeData
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.backup_policy import BackupPolicy
from stack.errors import StackError
from stack.hosts import reboot_rules as rules
from stack.hosts.reboot_record import (
    FORGOTTEN_AFTER_S,
    LABEL,
    Round,
    Turn,
    label_text,
    round_to_run,
    turn_of,
)


def cluster(managers: int = 3) -> Any:
    nodes: list[Any] = [
        {
            "ID": name,
            "Spec": {"Availability": "active"},
            "Description": {"Hostname": name},
            "Status": {},
        }
        for name in ("h1", "h2", "h3")
    ]
    for node in nodes[:managers]:
        node["ManagerStatus"] = {"Reachability": "reachable"}
    return rules.Snapshot(nodes, [], [], NodeData([], []))


def add_service(now: Any, name: str, *nodes: str, order: str = "", **template: Any) -> Any:
    spec = {
        "Name": name,
        "Mode": {"Replicated": {}},
        "UpdateConfig": {"Order": order},
        "TaskTemplate": {"ContainerSpec": {}, **template},
    }
    status = {"RunningTasks": len(nodes), "DesiredTasks": len(nodes)}
    now.services.append({"ID": name, "Spec": spec, "ServiceStatus": status})
    for slot, node in enumerate(nodes, 1):
        task = {"ServiceID": name, "Slot": slot, "NodeID": node, "DesiredState": "running"}
        now.tasks.append({**task, "Status": {"State": "running"}})
    return status


def add_data(now: Any, name: str, *services: str, **members: Any) -> None:
    listed = now.data.paths if name.startswith("/") else now.data.volumes
    listed.append({"Name": name, "NodeID": "h1", "Services": services, **members})


def said(now: Any, *, moves_all: bool = False) -> str:
    moving = rules.volumes_to_move(now, "h1") if moves_all else []
    return "\n".join(rules.consequences(now, now.nodes[0], moving))


@pytest.mark.parametrize(
    ("nodes", "settings", "words"),
    [
        (["h1"], {}, "may be interrupted"),
        (["h1"], {"Placement": {"Constraints": ["node.hostname==h1"]}}, "is down until h1"),
        (["h1", "h2"], {"Placement": {"Constraints": ["node.hostname!=h3"]}}, "may be interrupted"),
        (["h1", "h2", "h3"], {"Placement": {"MaxReplicas": 1}}, "lacks 1 of 3 replicas"),
        (["h1"], {"RestartPolicy": {"Condition": "none"}}, "does not start again"),
    ],
)
def test_the_plan_names_a_service_that_suffers(nodes: list[str], settings: Any, words: str) -> None:
    now = cluster()
    add_service(now, "web", *nodes, **settings)
    assert words in said(now)


def test_the_plan_leaves_out_services_that_keep_serving() -> None:
    now = cluster()
    add_service(now, "spread", "h1", "h2")
    add_service(now, "apart", "h1", "h2", Placement={"MaxReplicas": 1})
    add_service(now, "overlapping", "h1", order="start-first")
    add_service(now, "elsewhere", "h2")
    add_data(now, "files", "overlapping", IsRenewable=True)
    assert said(now) == ""


@pytest.mark.parametrize("managers", [1, 2, 3])
def test_the_plan_names_leases_that_end_without_a_majority(managers: int) -> None:
    now = cluster(managers)
    mount = {"VolumeOptions": {"Labels": BackupPolicy(backups=1, failover_after_s=60).labels()}}
    add_service(now, "db", "h3", ContainerSpec={"Mounts": [mount]})
    assert ("db is killed on its own node if that lasts 60 s" in said(now)) == (managers < 3)


def test_a_database_is_down_unless_its_volume_moves() -> None:
    now = cluster()
    add_service(now, "db", "h1")
    add_data(now, "data", "db")
    assert "db is down until h1 is back" in said(now)
    assert said(now, moves_all=True) == "db is interrupted while its data moves: data"
    now.data.volumes[0]["Directory"] = "/srv/shop/data"
    assert "/srv/shop/data becomes outdated" in said(now, moves_all=True)
    assert "outdated" not in said(now)


def test_volumes_stay_with_the_path_of_a_service_that_shares_one() -> None:
    now = cluster()
    add_data(now, "own", "worker")
    add_data(now, "shared", "app", "worker")
    add_data(now, "/srv", "app")
    add_data(now, "free", "db")
    assert rules.volumes_to_move(now, "h1") == ["free"]


def test_only_replicas_that_ran_at_first_and_are_still_wanted_are_waited_for() -> None:
    now = cluster()
    status = add_service(now, "etcd", "h1", "h2", "h3")
    status["RunningTasks"] = 2
    at_first = rules.shortfalls(now)
    assert rules.missing_replicas(now, at_first) == ""
    status["RunningTasks"] = 1
    assert rules.missing_replicas(now, at_first) == "etcd has 1 of 2 replicas"
    status["DesiredTasks"] = 1
    assert rules.missing_replicas(now, at_first) == ""


def test_a_service_that_has_run_once_is_not_waited_for() -> None:
    now = cluster()
    add_service(now, "migrate").update(DesiredTasks=1, CompletedTasks=1)
    assert rules.missing_replicas(now, {}) == ""


def test_a_drain_waits_for_all_tasks_but_those_that_the_cluster_keeps_running() -> None:
    now = cluster()
    add_service(now, "db", "h1", order="start-first")
    add_service(now, "proxy", "h1", order="start-first")
    add_service(now, "worker", "h1")
    add_data(now, "data", "db")
    assert rules.still_leaving(now, "h1") == ["db", "proxy", "worker"]
    unplaced = {"NodeID": "", "Status": {"State": "pending", "Err": "no suitable node"}}
    now.tasks.extend([task | unplaced for task in now.tasks])
    assert rules.still_leaving(now, "h1") == ["db", "worker"]


def test_only_a_recent_round_of_the_same_command_is_continued() -> None:
    old = Round(command="a", began_at_s=0, done=("h1",))
    stored = {"Spec": {"Labels": {LABEL: label_text(old)}}}
    assert round_to_run(stored, Round(command="a", began_at_s=60)) == old
    late = Round(command="a", began_at_s=FORGOTTEN_AFTER_S + 1)
    assert round_to_run(stored, late) == late
    other = round_to_run(stored, Round(command="b", began_at_s=60, shortfalls={"etcd": 2}))
    assert other == Round(command="b", began_at_s=60)


def test_a_boot_counts_only_after_the_installation_of_the_same_round() -> None:
    present = Round(command="a", began_at_s=60)
    ready = Turn(availability="active", boot_id="old", ready_in_round=60)
    assert ready.has_rebooted(present, "new")
    assert not ready.has_rebooted(present, "old")
    assert not ready.has_rebooted(Round(command="a", began_at_s=90), "new")
    assert not Turn(availability="active", boot_id="old").has_rebooted(present, "new")


def test_an_invalid_label_of_a_node_is_refused_with_the_way_out() -> None:
    node = cluster().nodes[0]
    node["Spec"]["Labels"] = {LABEL: "yes"}
    with pytest.raises(StackError, match=f"--label-rm {LABEL} h1"):
        turn_of(node)


@pytest.mark.parametrize("fault", [{"ClosedPorts": [80]}, {"UnhealthySince": "2026-01-01"}])
def test_the_plan_names_a_starting_container_that_works_on_its_data(fault: Any) -> None:
    now = cluster()
    add_service(now, "db", "h1")
    add_data(now, "data", "db")
    now.tasks[0]["Status"] = {"State": "starting", **fault}
    assert "db is down until h1 is back" in said(now)
    assert rules.volumes_in_use(now, "h1") == {"data"}


def test_tasks_that_cannot_move_are_not_awaited_until_they_are_told_to_stop() -> None:
    now = cluster()
    for name in ("db", "web", "agent"):
        add_service(now, name, "h1")
    now.services[-1]["Spec"]["Mode"] = {"Global": {}}
    unplaced = {"NodeID": "", "Status": {"State": "pending", "Err": "its volume is on h1"}}
    now.tasks.append(now.tasks[0] | unplaced)
    assert rules.still_moving(now, "h1") == ["web"]
    now.tasks[0]["DesiredState"] = "shutdown"  # as an older leader does at once
    assert rules.still_moving(now, "h1") == ["db", "web"]


def test_a_service_is_only_interrupted_if_the_leader_moves_its_volume() -> None:
    now = cluster()
    name = anonymous_name("cache", 1, "/data")
    add_service(now, "cache", "h1")
    add_data(now, name, "cache", Labels=anonymous_labels("shop", "cache", 1, "/data"))
    [line] = rules.consequences(now, now.nodes[0], [name])
    assert line == f"cache is interrupted while its data moves: {name}"
    assert "cache is down until h1 is back" in said(now)


def test_a_default_backup_is_renewed_only_if_that_is_quick() -> None:
    kept = {"IsRenewed": True}
    default = {"Wanted": 1, "IsDefault": True, "Kept": [kept]}
    asked_for = {"Wanted": 1, "Kept": [], "Error": "no room"}
    slow = [
        default | {"Kept": []},
        default | {"Kept": [kept | {"IsOnOwnNode": True}]},
        default | {"Error": "no room"},
    ]
    assert rules.to_back_up([default, asked_for, *slow]) == [default, asked_for]


def test_the_backup_after_the_stop_leaves_out_services_with_a_dump() -> None:
    now = cluster()
    policy = BackupPolicy(backups=1, dump=("pg_dump",), restore=("psql",))
    mount = {"VolumeOptions": {"Labels": policy.labels()}}
    add_service(now, "db", ContainerSpec={"Mounts": [mount]})
    add_data(now, "data", "db")
    add_data(now, "log", "db")
    add_data(now, "uploads", "web")
    listed = [{"Name": name} for name in ("data", "log", "uploads", "elsewhere")]
    assert rules.stopped_volumes(now, "h1", listed) == [{"Name": "uploads"}]


def test_a_part_of_a_site_is_down_with_its_data_unless_that_moves() -> None:
    now = cluster()
    now = now._replace(data=now.data._replace(waiting_parts=["web"]))
    add_service(now, "web", "h1")
    add_data(now, "data", "db")
    assert said(now) == "web is down until h1 is back, as the data of its site is there"
    assert "may be interrupted" in said(now, moves_all=True)
    assert rules.still_moving(now, "h1") == []
    assert rules.still_leaving(now, "h1") == ["web"]
