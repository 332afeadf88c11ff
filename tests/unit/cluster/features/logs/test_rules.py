"""Whose logs a caller gets, and which kept logs go first."""

import pytest
from msgspec.structs import replace

from cluster.commands.services import remove_service
from cluster.features.logs import rules
from cluster.features.logs.convert import source_of
from cluster.features.logs.node.containers import full_record, named_record
from cluster.features.logs.record import LogRecord
from cluster.features.logs.rules import StoredLog, is_private
from cluster.features.logs.steps import Scope, Wanted
from cluster.model.log_retention import LogRetention
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.well_known import RUN_LABEL, SERVICE_ID_LABEL, TASK_ID_LABEL
from tests.unit.cluster.agent.tasks import a_task
from tests.unit.cluster.commands.stack_steps import Cluster, new
from tools.support.builders import seconds


def stored(name: str, size_bytes: int = 10, **members) -> StoredLog:
    """A log named like "shop 3", of that stack and with that time of its end."""
    stack, ended_at = name.split()
    record = LogRecord(format=1, container_id=name, stack=stack, ended_at=int(ended_at), **members)
    return StoredLog(record, size_bytes)


def names(logs: list[StoredLog]) -> list[str]:
    return [one.record.container_id for one in logs]


def test_the_stack_that_uses_most_loses_its_oldest_logs() -> None:
    logs = [stored("quiet 1"), stored("quiet 2"), *(stored(f"noisy {n}", 30) for n in (5, 3, 4))]
    assert not rules.beyond_budget(logs, 110)
    assert names(rules.beyond_budget(logs, 50)) == ["noisy 3", "noisy 4"]
    assert names(rules.beyond_budget(logs, 10)) == ["noisy 3", "noisy 4", "noisy 5", "quiet 1"]


def test_the_first_failure_of_a_crash_loop_goes_last() -> None:
    first = {"has_failed": True, "is_first_failure": True}
    logs = [
        stored("shop 1", **first),
        stored("shop 2", has_failed=True),
        stored("shop 3"),
        stored("shop 4", **first),
        stored("shop 5", has_failed=True),
    ]
    assert names(rules.beyond_budget(logs, 0)) == [f"shop {n}" for n in (2, 3, 5, 4, 1)]


def test_logs_leave_as_much_room_as_they_take_and_none_stays_within_the_reserve() -> None:
    logs = [stored(f"shop {n}", 10 << 20) for n in range(4)]
    rooms = [mib << 20 for mib in (40, 39, 0, -21, -99)]
    assert [len(rules.beyond_room(logs, room)) for room in rooms] == [0, 1, 2, 4, 4]


def test_a_disk_that_is_nearly_full_leaves_the_first_failure_of_each_stack() -> None:
    first = {"has_failed": True, "is_first_failure": True}
    firsts = [stored(f"{stack} 0", 1 << 20, **first) for stack in ("shop", "bank")]
    repetitions = [stored(f"shop {n}", 1 << 20, has_failed=True) for n in range(1, 9)]
    gone = rules.beyond_room([*firsts, *repetitions], -2 << 20)
    assert gone == repetitions[:6]


def test_the_number_of_logs_is_limited(monkeypatch) -> None:
    monkeypatch.setattr(rules, "MOST_LOGS", 3)
    assert len(rules.beyond_budget([stored(f"shop {n}", 1) for n in range(5)], 3000)) == 2


def test_a_log_is_due_by_its_age_or_by_a_deletion_that_it_does_not_reflect() -> None:
    record = stored("shop 1", created_at=10, kept_at=20).record
    week = LogRetention(max_age_ns=7)
    assert [rules.is_due(record, week, now) for now in (26, 27)] == [False, True]
    assert rules.is_due(record, LogRetention(deleted={"shop": 15}), 20)
    assert not rules.is_due(record, LogRetention(deleted={"shop": 5, "other": 15}), 20)
    assert not rules.is_due(
        replace(record, deleted_until=15), LogRetention(deleted={"shop": 15}), 20
    )


def test_a_name_alone_gives_no_right_to_a_log() -> None:
    scope = Scope(services=frozenset({"now"}), began={"shop": 10})

    def is_selected(stack: str, **members) -> bool:
        record = stored(f"{stack} 1", service="shop_web", **members).record
        return rules.is_selected(record, Wanted(service="shop_web", has_all=True), scope)

    assert is_selected("shop", created_at=10)
    assert is_selected("shop", created_at=0, service_id="now")
    assert not is_selected("shop", created_at=9)
    assert not is_selected("other", created_at=11)


def test_a_leftover_is_described_by_its_labels_and_cannot_claim_another_stack() -> None:
    labels = {
        "com.docker.swarm.task.id": "t1.pre_start.2",
        "com.docker.swarm.task.name": "shop_web.3.t1.pre_start.2",
        "com.docker.swarm.service.name": "shop_web",
        "com.docker.stack.namespace": "shop",
    }
    record = named_record("c", labels, None)
    assert (record.task_id, record.name, record.slot, record.step) == ("t1", "shop_web.3", 3, 2)
    assert record.stack == "shop"
    assert not named_record("c", {**labels, "com.docker.stack.namespace": "bank"}, None).stack


def test_a_leftover_that_has_failed_is_not_taken_for_a_first_failure() -> None:
    times = {"StartedAt": "2026-01-31T02:00:00Z", "FinishedAt": "2026-01-31T03:00:00Z"}
    inspected = {
        "Id": "c",
        "Config": {"Labels": {"com.docker.swarm.task.id": "t1"}},
        "State": {"Status": "exited", "ExitCode": 255, **times},
    }
    record = full_record(inspected, None)
    assert (record.has_failed, record.is_first_failure) == (True, False)


@pytest.mark.parametrize(
    ("exit_code", "signal", "is_killed"), [(137, "", True), (0, "", False), (137, "SIGKILL", False)]
)
def test_the_log_of_a_stopped_task_says_whether_it_had_to_be_killed(
    exit_code: int, signal: str, is_killed: bool
) -> None:
    times = {"StartedAt": "2026-01-31T02:00:00Z", "FinishedAt": "2026-01-31T03:00:00Z"}
    inspected = {
        "Id": "c",
        "Config": {"Labels": {"com.docker.swarm.task.id": "t1"}, "StopSignal": signal},
        "State": {"Status": "exited", "ExitCode": exit_code, **times},
    }
    record = full_record(inspected, a_task("t1", TaskState.SHUTDOWN))
    assert ("killed" in record.reason, record.has_failed) == (is_killed, False)


def test_the_rollback_of_a_removed_stack_gives_a_token_none_of_its_earlier_logs() -> None:
    cluster = Cluster()
    wanted = Wanted(stack="shop", has_all=True)

    def deploy_and_log(name: str) -> LogRecord:
        cluster.deploy(new(name))
        members = {"service_id": cluster.service(name).id, "created_at": seconds(cluster.now)}
        cluster.now += 10
        return stored("shop 1", **members).record

    def is_readable(record: LogRecord, *, is_administrator: bool = False) -> bool:
        scope = rules.scope_of(cluster.state, wanted, is_administrator=is_administrator)
        return rules.is_selected(record, wanted, scope)

    of_old = deploy_and_log("shop_old")
    of_web = deploy_and_log("shop_web")
    cluster(remove_service, cluster.service("shop_old").id)
    assert is_readable(of_old)
    cluster(remove_service, cluster.service("shop_web").id)
    cluster.now += 10
    cluster.roll_back()
    assert not is_readable(of_old)
    assert not is_readable(of_web)
    assert is_readable(of_web, is_administrator=True)
    assert is_readable(replace(of_web, created_at=seconds(cluster.now)))


def test_the_log_of_a_run_is_private_unless_it_is_known_to_be_detached() -> None:
    def is_hidden(service_id: str, labels: dict[str, str]) -> bool:
        ids = {TASK_ID_LABEL: "task", SERVICE_ID_LABEL: service_id}
        return is_private(source_of(named_record("c", ids | labels, None)))

    assert is_hidden("task", {RUN_LABEL: "attached"})
    assert is_hidden("task", {})
    assert not is_hidden("task", {RUN_LABEL: "detached"})
    assert not is_hidden("service", {})
