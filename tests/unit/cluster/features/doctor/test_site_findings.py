"""The doctor, alerts, metrics and API agree on a site whose containers run but do not serve."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api.convert.metrics import cluster_metrics
from cluster.features.alerts.rules import FIRING_AFTER_S, ReceiverState, decide
from cluster.features.doctor.findings.services import service_findings
from cluster.features.proxy.feature import PROXY
from cluster.features.proxy.outages import outage_findings
from cluster.model.cluster import AlertReceiver
from cluster.model.messages.diagnosis import Finding
from cluster.model.meta import Meta
from cluster.model.services.service import RestartPolicy, Service, UpdateStatus
from cluster.model.stack import Stack
from cluster.model.tasks.task import FailedCheck, Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.change import StoredObject
from cluster.store.state import ClusterState
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.cluster.features.proxy.proxy_objects import CADDY
from tools.support.builders import make_node, make_service, make_state, make_task, seconds

NOW = 3600
DOMAIN = {"name": "a.test", "port": 80}
CHECK = "dockerexec: unhealthy container: status 500"
ANSWERED = Stack(id="s", meta=Meta(), name="shop", answered=("a.test",))


def service(name: str, replicas: int = 1, **extensions: object) -> Service:
    labels = {EXTENSION_LABEL: json.dumps(extensions), NAMESPACE_LABEL: name.partition("_")[0]}
    always = RestartPolicy(condition="any")
    return make_service(name, labels=labels, replicas=replicas, restart=always)


WEB = service("shop_web", http=[DOMAIN], depends_on={"shop_db": {}})
DB = service("shop_db")
STOPPED_DB = service("shop_db", replicas=0)


def task(of: Service, age_s: int = 900, node: str = "up", slot: int = 1, **status: Any) -> Task:
    at = NOW - age_s
    made = make_task(f"{of.id}.{slot}.{age_s}", of, node=node, slot=slot, at=at, made_at=at)
    made = replace(made, status=replace(made.status, **status))
    return made if made.is_active else replace(made, desired_state=TaskState.SHUTDOWN)


def unhealthy(of: Service) -> Task:
    error = {"error": CHECK, "reason": "unhealthy", "detail": "status 500"}
    return task(of, failed_check=FailedCheck(), **error)


def closed(age_s: int, state: TaskState = TaskState.RUNNING) -> Task:
    error = "accepts no connections on port 80"
    return task(WEB, age_s, state=state, closed_ports=(80,), error=error, reason="port-closed")


def replaced(age_s: int) -> Task:
    ended = task(WEB, age_s, state=TaskState.SHUTDOWN, error=CHECK, reason="unhealthy")
    return replace(ended, is_restarted=True)


def state_of(*objects: StoredObject) -> ClusterState:
    nodes = (make_node("up"), make_node("lost", state="down"))
    return make_state(*nodes, CADDY, task(CADDY), *objects)


def found(*objects: StoredObject) -> list[Finding]:
    state = state_of(*objects)
    return [*service_findings(state, seconds(NOW)), *outage_findings(state, seconds(NOW))]


def lines(*objects: StoredObject) -> list[str]:
    return [f"{one.severity}: {one.text}" for one in found(*objects)]


def alerts(*objects: StoredObject) -> list[str]:
    receiver = AlertReceiver(kind="webhook", url="http://127.0.0.1/")
    state, _ = decide(ReceiverState(), "chat", receiver, found(*objects), 0)
    _, notice = decide(state, "chat", receiver, found(*objects), FIRING_AFTER_S)
    return list(notice.firing.values()) if notice else []


def test_an_unhealthy_site_still_gets_requests_and_alerts_quote_no_output() -> None:
    assert [one.severity for one in found(WEB, unhealthy(WEB))] == ["error", "error"]
    assert alerts(WEB, unhealthy(WEB)) == [
        "[up] service shop_web: is unhealthy in 1 of 1 tasks, and still gets requests",
        "domain a.test may fail, as service shop_web has no healthy task",
    ]


def test_one_unhealthy_replica_is_no_outage_of_the_domain() -> None:
    web = service("shop_web", replicas=2, http=[DOMAIN])
    [line] = lines(web, unhealthy(web), task(web, slot=2))
    assert line.startswith("error: service")
    assert line.endswith("is unhealthy in 1 of 2 tasks: its health check failed: status 500")


def test_only_the_domain_of_a_closed_port_does_not_answer() -> None:
    web = service("shop_web", http=[DOMAIN, {"name": "b.test", "port": 81}])
    assert lines(web, ANSWERED, closed(5))[1:] == [
        "error: domain a.test does not answer, as service shop_web accepts no connections on port 80"
    ]


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING])
def test_a_start_becomes_an_error_after_minutes(state: TaskState) -> None:
    assert [one.severity for one in found(WEB, closed(15, state))] == ["warning"]
    assert [one.severity for one in found(WEB, closed(150, state))] == ["error", "error"]


def test_a_start_beside_the_old_task_alerts_only_after_minutes() -> None:
    assert not found(WEB, ANSWERED, task(WEB), closed(90, TaskState.STARTING))
    assert alerts(WEB, ANSWERED, task(WEB), closed(150, TaskState.STARTING))


def test_a_recovery_is_shown_in_place_of_the_fencing_before_it() -> None:
    error = "its node has stopped it after 60s without a manager (failover_after)"
    fenced = task(DB, 90, state=TaskState.FAILED, error=error, reason="fenced")
    error = "not healthy yet: recovering"
    starting = {"state": TaskState.STARTING, "error": error, "reason": "not-healthy-yet"}
    starting["detail"] = "recovering"
    [early] = lines(DB, fenced, task(DB, 20, **starting))
    [late] = lines(DB, fenced, task(DB, 80, failed_check=FailedCheck(has_data=True), **starting))
    assert early.endswith("recovering")
    assert late.endswith("recovering")
    assert "is left running, as it has data" in late


def test_replacements_of_unhealthy_tasks_stay_noticed() -> None:
    assert "is being replaced" in lines(WEB, replaced(9), task(WEB, 5, state=TaskState.STARTING))[0]
    assert not found(WEB, replaced(700), replaced(60), task(WEB, 50))
    assert "keeps being replaced" in alerts(WEB, replaced(300), replaced(60), task(WEB, 50))[0]
    update = UpdateStatus(state="completed", completed_at=seconds(NOW - 200))
    updated = replace(WEB, update_status=update)
    assert "soon after its update" in alerts(updated, replaced(60), task(WEB, 50))[0]


def test_a_site_that_keeps_ending_with_0_is_noticed() -> None:
    ends = [task(WEB, age_s, state=TaskState.COMPLETE) for age_s in (100, 50)]
    waiting = closed(10, TaskState.STARTING)
    assert lines(WEB, *ends, waiting)[0].startswith("error: service shop_web: keeps ending")
    assert [one.severity for one in found(WEB, *ends, task(WEB, 10))] == ["note"]
    assert alerts(WEB, *ends, task(WEB, 10))
    assert not found(service("shop_web"), *ends, task(WEB, 10))


@pytest.mark.parametrize(
    ("database", "condition"),
    [
        ((STOPPED_DB,), "is stopped"),
        ((DB, unhealthy(DB)), "is unhealthy"),
        ((DB, task(DB, node="lost")), "is down with its node"),
    ],
)
@pytest.mark.parametrize("site", [task(WEB), unhealthy(WEB)], ids=["no check", "check"])
def test_the_database_is_named_and_not_the_check(database: Any, condition: str, site: Task) -> None:
    line = f"domain a.test may fail, as service shop_web needs shop_db, which {condition}"
    assert line in alerts(WEB, site, *database)
    of_site = [one for one in found(WEB, site, *database) if "shop_web" in one.text]
    assert not [one for one in of_site if "check" in one.text + one.remedy]


def test_a_stopped_or_optional_dependency_fails_no_strict_doctor() -> None:
    assert {one.severity for one in found(WEB, task(WEB), STOPPED_DB)} == {"note"}
    web = service("shop_web", http=[DOMAIN], depends_on={"shop_db": {"required": False}})
    assert not found(web, task(web), STOPPED_DB)
    assert "shop_web" not in str(lines(web, task(web), DB, unhealthy(DB)))


def test_a_dependency_that_was_scaled_to_0_is_to_be_scaled_again() -> None:
    assert found(WEB, task(WEB), STOPPED_DB)[0].remedy.endswith("`stack service scale shop_db=1`")


def test_the_end_of_a_chain_is_named() -> None:
    web = service("shop_web", http=[DOMAIN], depends_on={"shop_api": {}})
    api = service("shop_api", depends_on={"shop_db": {}})
    said = lines(web, unhealthy(web), api, unhealthy(api), STOPPED_DB)
    assert [line.partition(" needs ")[2] for line in said] == ["shop_db, which is stopped"] * 3


def test_the_metrics_do_not_count_an_unhealthy_task_as_running() -> None:
    page = cluster_metrics(state_of(WEB, unhealthy(WEB), STOPPED_DB), [PROXY.metrics]).decode()
    of_site = (line for line in page.splitlines() if '"shop_web"' in line)
    assert {line.partition("{")[0]: float(line.split()[-1]) for line in of_site} == {
        "stackyard_service_replicas_wanted": 1,
        "stackyard_service_replicas_running": 0,
        "stackyard_service_replicas_unhealthy": 1,
        "stackyard_service_dependency_down": 1,
        "stackyard_domain_up": 0,
    }


async def test_a_token_learns_nothing_of_a_dependency_in_another_stack(tmp_path: Path) -> None:
    web = service("shop_web", http=[DOMAIN], depends_on={"other_db": {}})
    objects = (web, task(web), service("other_db", replicas=0))
    paths = ("/services?status=true", "/stackyard/entry", "/stackyard/changes")
    node = MemoryNode()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        await node.memory.update(lambda tx: [tx.create(one) for one in objects])
        for path in paths:
            assert "needs other_db" in str(await client("GET", path))
        wanted = {"Name": "ci", "Stacks": ["shop"]}
        client.token = (await client("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
        for path in paths:
            answer = str(await client("GET", path))
            assert "shop_web" in answer
            assert "needs other_db" not in answer
