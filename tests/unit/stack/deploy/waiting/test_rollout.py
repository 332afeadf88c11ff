"""Following a deployment: its messages and its result."""

from pathlib import Path
from typing import Any

import pytest

from stack.deploy.events import AnyEvent, FailureEvent, WarningEvent
from stack.deploy.poller import Poller
from stack.deploy.waiting.deployment_status import describe_rollout
from stack.deploy.waiting.rollout import RolloutWatch
from stack.engine.client import EngineClient
from stack.errors import NotConverged, RolledBack, TimedOut, Unschedulable
from tests.unit.stack.engine_server import EngineServer, serving

FAILED = {
    "Failure": "failed",
    "Reason": "shop_web: a task cannot run: no",
    "Task": "t9",
}


class Watching(EngineServer):
    """A server that gives one state of the rollout after the other, and then the last."""

    def __init__(self, *rollouts: dict[str, Any]) -> None:
        super().__init__()
        self._rollouts = list(rollouts)

    def answer(self, method, path, query, body):
        if path.endswith("/stacks/shop/rollout"):
            rollout = self._rollouts.pop(0) if len(self._rollouts) > 1 else self._rollouts[0]
            return {"Rollout": rollout or None, "HasServices": False, "Services": []}
        return super().answer(method, path, query, body)


def rollout(state: str, *, former: int = 4, **more: Any) -> dict[str, Any]:
    until = {"Until": "2026-01-01T00:00:09Z"} if state in ("under way", "going back") else {}
    return {
        "Revision": 5,
        "Former": former,
        "State": state,
        "IsLeft": False,
        "Kept": [],
        **until,
        **more,
    }


def follow(tmp_path: Path, *rollouts: dict[str, Any]) -> list[AnyEvent]:
    notified: list[AnyEvent] = []
    poller = Poller(now=lambda: 0.0, sleep=lambda _: None)
    with serving(Watching(*rollouts), tmp_path) as host, EngineClient.at(host) as client:
        RolloutWatch(client, "shop", 5, notified.append, poller).follow((), 60)
    return notified


def test_a_stable_deployment_succeeds(tmp_path: Path) -> None:
    assert follow(tmp_path, rollout("under way"), rollout("held")) == []


def test_a_rolled_back_deployment_names_reason_and_revision(tmp_path: Path) -> None:
    steps = rollout("under way"), rollout("going back", **FAILED), rollout("back", **FAILED)
    with pytest.raises(RolledBack, match="cannot run: no; all services are back at revision 4"):
        follow(tmp_path, *steps)


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        ({"State": "rejected", "Err": "no"}, "no"),
        ({"State": "shutdown", "Message": "shutdown"}, "a task cannot run: no"),
    ],
)
def test_a_failure_is_reported_once_with_its_consequence(
    tmp_path: Path, status: dict[str, str], reason: str
) -> None:
    notified: list[AnyEvent] = []
    poller = Poller(now=lambda: 0.0, sleep=lambda _: None)
    going = rollout("going back", **FAILED)
    engine = Watching(going, going, rollout("back", **FAILED))
    engine.services["s1"] = {"ID": "s1", "Version": {"Index": 1}, "Spec": {"Name": "shop_web"}}
    engine.tasks.append(
        {"ID": "t9", "ServiceID": "s1", "Slot": 1, "NodeID": "node1", "old": True, "Spec": {"ContainerSpec": {}},
         "Status": status, "DesiredState": "shutdown"}
    )  # fmt: skip
    with (
        serving(engine, tmp_path) as host,
        EngineClient.at(host) as client,
        pytest.raises(RolledBack),
    ):
        RolloutWatch(client, "shop", 5, notified.append, poller).follow((), 60)
    [failure] = [event for event in notified if isinstance(event, FailureEvent)]
    assert (failure.task, failure.node, failure.reason) == ("shop_web.1", "alpha", reason)
    [warning] = [event for event in notified if isinstance(event, WarningEvent)]
    assert warning.message.endswith("all services go back to revision 4")


@pytest.mark.parametrize(
    ("failure", "kind"),
    [("failed", NotConverged), ("unschedulable", Unschedulable), ("timed out", TimedOut)],
)
def test_a_failed_first_deployment_has_the_exit_code_of_its_failure(
    tmp_path: Path, failure: str, kind: type[NotConverged]
) -> None:
    failed = rollout("back", former=0, **{**FAILED, "Failure": failure})
    with pytest.raises(NotConverged, match="what it had created was removed") as caught:
        follow(tmp_path, failed)
    assert type(caught.value) is kind


@pytest.mark.parametrize(
    ("last", "said"),
    [
        (rollout("stuck", **FAILED), "a task cannot run"),
        (
            {**rollout("under way"), "Revision": 6},
            "another client deployed stack shop in the meantime",
        ),
        ({}, "stack shop was removed during the deployment"),
    ],
)
def test_other_results_are_failures(tmp_path: Path, last: dict[str, Any], said: str) -> None:
    with pytest.raises(NotConverged, match=said) as caught:
        follow(tmp_path, rollout("under way"), last)
    assert caught.value.exit_code == 1


@pytest.mark.parametrize(
    ("state", "line"),
    [
        (rollout("held"), ""),
        ({}, ""),
        (rollout("under way"), "revision 5 is being rolled out, until 2026-01-01T00:00:09Z at most"),
        (rollout("going back", Reason="x"), "revision 5 failed (x): all services go back to revision 4"),
        (rollout("back", Reason="x"), "revision 5 failed: x; all services are back at revision 4"),
        (rollout("back", former=0, Reason="x"), "revision 5 failed: x; what it had created was removed"),
        (rollout("stuck", Reason="x"), "revision 5 failed: x"),
        (rollout("failed", Reason="x"), ""),
        (rollout("failed", Reason="x", Kept=["db"]), "revision 5 failed: x; db stays at revision 5, whose image has used its data; all other services go back to revision 4"),
    ],
)  # fmt: skip
def test_the_status_describes_a_deployment(state: dict[str, Any], line: str) -> None:
    assert describe_rollout({"Rollout": state}) == line
