"""When the engine checks next, and with which command."""

import pytest

from cluster.engine.api_version import ApiVersion
from cluster.executor.early_checks import check_command, next_check_s
from cluster.model.units import SECOND_NS


@pytest.mark.parametrize(
    ("minor", "period_s", "ends", "due_s"),
    [
        (51, 0, [], 30.5),
        (51, 0, ["1970-01-01T02:00:31.250000000+02:00"], 61.25),
        (41, 60, [], 30.5),
        (51, 60, [], 5.5),
        (51, 60, ["1970-01-01T00:00:06Z", "1970-01-01T00:01:01Z"], 91),
    ],
)
def test_the_engines_next_check_follows_its_last(
    minor: int, period_s: int, ends: list[str], due_s: float
) -> None:
    health = {"Log": [{"End": one} for one in ends] or None}
    inspected = {
        "State": {"StartedAt": "1970-01-01T00:00:00.5Z", "Health": health},
        "Config": {"Healthcheck": {"StartPeriod": period_s * SECOND_NS}},
    }
    assert next_check_s(inspected, ApiVersion(1, minor)) == due_s


def test_a_check_runs_in_the_shell_of_its_image() -> None:
    config = {"Healthcheck": {"Test": ["CMD-SHELL", "a | b"]}, "Shell": ["bash", "-c"]}
    assert check_command({"Config": config}).command == ("bash", "-c", "a | b")
