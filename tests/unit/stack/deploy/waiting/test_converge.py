"""What a waiting client asks the managers, and what it makes of their verdicts."""

from typing import Any

import pytest

from stack.deploy.events import line_of
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.converge import converge
from stack.errors import NotConverged, RolledBack, TimedOut, Unschedulable


class Managers:
    """Gives one answer after the other, and then the last, in virtual time."""

    def __init__(self, *answers: dict[str, Any]) -> None:
        self.queries: list[dict[str, Any]] = []
        self.lines: list[str] = []
        self._answers = list(answers)
        self._now_s = 0.0

    def follow_wait(self, query: dict[str, Any], _tick: object) -> list[dict[str, Any]]:
        self.queries.append(dict(query))
        return [self._answers.pop(0) if len(self._answers) > 1 else self._answers[0]]

    def wait(self) -> None:
        poller = Poller(lambda: self._now_s, self._sleep)
        converge(self, ["s1"], WaitOptions(3, 1), lambda e: self.lines.append(line_of(e)), poller)

    def _sleep(self, seconds: float) -> None:
        self._now_s += seconds


def answer(state: str, running: int = 0, **verdict: Any) -> dict[str, Any]:
    condition = {"Phase": "starting", "Running": running, "Wanted": 2, "Former": 0, "IsJob": False, "WaitsFor": "", "Wait": 0, "Warnings": []}  # fmt: skip
    services = [{"ID": "s1", "Spec": {"Name": "web"}, "Condition": condition}]
    return {"Began": 7, "Since": 5, "Services": services, "Verdict": {"State": state, **verdict}}


def test_a_wait_shows_each_change_once_and_repeats_the_managers_times() -> None:
    managers = Managers(
        *[answer("undecided")] * 2, answer("undecided", 2, Steady=9), answer("succeeded", 2)
    )
    managers.wait()
    assert managers.lines == ["web: 0/2 running", "web: 2/2 running"]
    assert managers.queries[-1].items() >= {"began": 7, "since": 5, "steady": 9}.items()


@pytest.mark.parametrize(
    ("state", "failure", "kind"),
    [
        ("failed", "failed", NotConverged),
        ("failed", "unschedulable", Unschedulable),
        ("failed", "timed out", TimedOut),
        ("rolled back", "failed", RolledBack),
    ],
)
def test_each_failure_has_its_error(state: str, failure: str, kind: type[NotConverged]) -> None:
    managers = Managers(answer(state, Failure=failure, Reason="why", Task="t1"))
    with pytest.raises(NotConverged, match=r"^why$") as raised:
        managers.wait()
    error = raised.value
    assert (type(error), error.task_id) == (kind, "t1")


def test_a_service_removed_during_the_wait_is_a_failure() -> None:
    with pytest.raises(NotConverged, match="services were removed during the deployment: s1"):
        Managers(answer("succeeded") | {"Services": []}).wait()


def test_a_wait_ends_although_no_verdict_comes() -> None:
    with pytest.raises(TimedOut, match=r"^not running after 3 s$"):
        Managers(answer("undecided")).wait()
