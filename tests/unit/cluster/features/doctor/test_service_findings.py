"""Services that do not run are found, with the reason and its node."""

from typing import Any

from msgspec.structs import replace

from cluster.features.doctor.findings.services import service_findings
from cluster.model.services.service import Service, UpdateStatus
from cluster.model.tasks.task_state import TaskState
from tools.support.builders import make_node, make_service, make_state, make_task, seconds

WEB = make_service("web")
NOW = 3600


def found(service: Service, *tasks: Any) -> list[tuple[str, str, str, str]]:
    nodes = make_node("n1", hostname="h1"), make_node("n2", hostname="h2")
    state = make_state(*nodes, service, *tasks)
    findings = list(service_findings(state, seconds(NOW)))
    assert all(one.check == "services" for one in findings)
    return [(one.severity, one.node, one.text, one.remedy) for one in findings]


def failed(name: str, at: float, error: str, node: str = "n2", **options: Any) -> Any:
    options.setdefault("reason", "exited")
    state = options.pop("state", TaskState.FAILED)
    return make_task(
        name, WEB, node=node, state=state, desired=TaskState.SHUTDOWN, at=at, made_at=at,
        error=error, **options,
    )  # fmt: skip


def running(name: str = "t9") -> Any:
    return make_task(name, WEB, node="n1", at=NOW - 5, made_at=NOW - 5)


def starting() -> Any:
    return make_task("t9", WEB, node="n1", state=TaskState.PREPARING, at=NOW - 1, made_at=NOW - 1)


def test_running_starting_and_empty_services_have_no_finding() -> None:
    assert found(WEB, running()) == []
    assert found(WEB, starting()) == []
    assert found(WEB) == []
    assert found(make_service("web", replicas=0)) == []
    assert found(WEB, failed("t1", NOW - 60, "task: non-zero exit (1)"), running()) == []


def test_a_starting_service_has_no_finding_for_earlier_failures() -> None:
    assert found(WEB, failed("t1", 5, "task: non-zero exit (1)"), starting()) == []


def test_a_running_hook_is_found_only_when_it_takes_long() -> None:
    text = "pre_start step 1 of 1 (migrate) is running"

    def migrating(since: float) -> Any:
        state = TaskState.PREPARING
        return make_task(
            "t1",
            WEB,
            node="n1",
            state=state,
            at=since,
            made_at=since,
            error=text,
            reason="hook-running",
        )

    assert found(WEB, migrating(NOW - 60)) == []
    [(_, node, finding, _)] = found(WEB, migrating(NOW - 700))
    assert (node, finding) == ("h1", f"service web: 0 of 1 tasks run: {text}")


def test_a_missing_image_is_found_with_its_node() -> None:
    error = "No such image: nope:1"
    rejected = failed("t1", NOW - 10, error, state=TaskState.REJECTED, reason="no-image")
    [(severity, node, text, remedy)] = found(WEB, rejected, starting())
    assert (severity, node) == ("error", "h2")
    assert text == f"service web: 0 of 1 tasks run: {error}"
    assert "--with-registry-auth" in remedy


def test_the_output_of_a_health_check_does_not_choose_the_remedy() -> None:
    error = "task: non-zero exit (1): dockerexec: unhealthy container: /manifest.json is missing"
    crashes = [failed(f"t{i}", NOW - 100 + i, error, reason="stopped-unhealthy") for i in range(3)]
    [(_, _, _, remedy)] = found(WEB, *crashes, running())
    assert remedy.startswith("fix what its health check reports")


def test_the_remedy_names_the_first_failure() -> None:
    crashes = [failed(f"t{i}", NOW - 100 + i, "task: non-zero exit (3)") for i in range(3)]
    state = make_state(make_node("n1"), make_node("n2"), WEB, *crashes, running())
    [finding] = service_findings(state, seconds(NOW))
    assert finding.remedy == "stack logs --first-failure web"


def test_a_crash_loop_is_found_between_two_crashes() -> None:
    error = "task: non-zero exit (3)"
    crashes = [failed(f"t{i}", NOW - 100 + i, error) for i in range(3)]
    waiting = make_task("t9", WEB, node="n2", state=TaskState.READY, at=NOW, made_at=NOW)
    assert found(WEB, *crashes, waiting) == [
        ("error", "h2", f"service web: 0 of 1 tasks run: {error}", "stack logs --first-failure web")
    ]
    [(severity, node, text, _)] = found(WEB, *crashes, running())
    assert (severity, node) == ("warning", "h2")
    assert text == f"service web: a task has failed 3 times within 10 minutes: {error}"
    long_ago = [failed(f"t{i}", i, error) for i in range(3)]
    assert found(WEB, *long_ago, running()) == []


def test_a_service_that_is_not_restarted_any_more_is_found() -> None:
    [(severity, node, text, _)] = found(WEB, failed("t1", 5, "task: non-zero exit (1)"))
    assert (severity, node) == ("error", "h2")
    assert "0 of 1 tasks run" in text


def test_a_task_without_a_node_has_its_reason_in_the_finding() -> None:
    error = "no suitable node (insufficient resources on 2 nodes)"
    pending = make_task(
        "t1", WEB, state=TaskState.PENDING, at=NOW, made_at=NOW, error=error, reason="no-resources"
    )
    [(severity, node, text, remedy)] = found(WEB, pending)
    assert (severity, node, text) == ("error", "", f"service web: 0 of 1 tasks run: {error}")
    assert remedy == "lower its deploy.resources.reservations, or add a node"


def test_a_paused_update_is_a_warning() -> None:
    paused = UpdateStatus(state="paused", failed_task_id="t1")
    [(severity, _, text, remedy)] = found(replace(WEB, update_status=paused), running())
    assert severity == "warning"
    assert text.startswith("service web: the update is paused due to ")
    assert "stack service rollback web" in remedy


def test_a_paused_update_does_not_hide_that_the_service_is_down() -> None:
    paused = UpdateStatus(state="paused", failed_task_id="t1")
    [(severity, _, text, _)] = found(
        replace(WEB, update_status=paused), failed("t1", NOW - 5, "no")
    )
    assert severity == "error"
    assert text.startswith("service web: no task is running, and the update is paused")


def test_the_task_that_has_paused_an_update_is_named() -> None:
    paused = UpdateStatus(state="paused", failed_task_id="t1")
    [(_, node, text, _)] = found(replace(WEB, update_status=paused), failed("t1", NOW - 5, "no"))
    assert node == "h2"
    assert text.endswith("termination of task web.1: no")
