"""The doctor and alerts name the domains behind which no healthy task runs."""

import json

from msgspec.structs import replace

from cluster.features.alerts.rules import FIRING_AFTER_S, ReceiverState, decide, without_previews
from cluster.features.doctor.findings.owners import with_stacks
from cluster.features.proxy.findings import proxy_findings
from cluster.features.proxy.outages import outage_findings
from cluster.model.cluster import AlertReceiver
from cluster.model.messages.diagnosis import Finding
from cluster.model.meta import Meta
from cluster.model.services.service import Service
from cluster.model.stack import Preview, Stack
from cluster.model.tasks.task_state import TaskState
from cluster.store.change import StoredObject
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.unit.cluster.features.proxy.proxy_objects import CADDY, WEB
from tools.support.builders import make_service, make_state, make_task

PROXY = (CADDY, make_task("p", CADDY, node="a"))
SERVING = make_task("w", WEB, node="a")
REDIRECT = {"name": "www.test", "redirect": "b.test"}
TWO = ({"name": "b.test", "port": 80}, {"name": "c.test", "port": 80})


def found(*objects: StoredObject) -> list[Finding]:
    return [one for one in proxy_findings(make_state(*objects), 0) if one.check == "services"]


def site(*routes: object, replicas: int = 1) -> Service:
    labels = {EXTENSION_LABEL: json.dumps({"http": routes}), NAMESPACE_LABEL: "pr"}
    return make_service("pr_site", labels=labels, replicas=replicas)


def test_an_outage_is_one_problem_from_its_start_to_its_end() -> None:
    starting = make_task("next", WEB, state=TaskState.STARTING, made_at=1)
    crashed = make_task("w", WEB, state=TaskState.FAILED, desired=TaskState.SHUTDOWN)
    steps = (
        [starting],
        [crashed, starting],
        [make_task("w", WEB, state=TaskState.PENDING, error="no suitable node", reason="no-node")],
        [make_task("w", WEB, state=TaskState.COMPLETE)],
        [replace(SERVING, status=replace(SERVING.status, is_unhealthy=True))],
    )
    problems = [one for tasks in steps for one in found(*PROXY, WEB, *tasks)]
    assert [one.severity for one in problems] == ["warning", *["error"] * 4]
    assert len({one.subject for one in problems}) == 1
    assert not found(*PROXY, WEB, SERVING, starting)


def test_an_alert_has_one_line_for_all_domains_of_a_service() -> None:
    problems = found(*PROXY, site(*TWO, REDIRECT))
    receiver = AlertReceiver(kind="webhook", url="http://127.0.0.1/")
    state, notice = decide(ReceiverState(), "chat", receiver, problems, 0)
    assert notice is None
    _, notice = decide(state, "chat", receiver, problems, FIRING_AFTER_S)
    assert list(notice.firing.values()) == [
        "domains b.test, c.test do not answer, as service pr_site has no healthy task"
    ]


def test_a_redirect_and_a_stopped_service_are_no_problem() -> None:
    assert not found(*PROXY, site(REDIRECT))
    assert not found(*PROXY, site(*TWO, replicas=0))
    assert not found(site(*TWO, replicas=0))


def test_a_proxy_that_does_not_run_is_one_problem_for_all_domains() -> None:
    (missing,) = found(WEB, site(*TWO))
    assert (missing.severity, missing.remedy) == ("warning", "stack proxy up")
    (down,) = found(CADDY, WEB, SERVING, site(REDIRECT))
    assert down.severity == "error"
    assert down.text.startswith("domains a.test, www.test do not answer, as the reverse proxy")
    assert not found(CADDY)


def test_a_preview_gets_a_warning_and_no_alert() -> None:
    preview = Preview(began_at=0, lifetime_ns=1, expires_at=1)
    state = make_state(*PROXY, site(*TWO), Stack(id="s", meta=Meta(), name="pr", preview=preview))
    problems = list(outage_findings(state, 0))
    assert [one.severity for one in problems] == ["warning"]
    assert not without_previews(state, list(with_stacks(state, problems)))
