import pytest

from cluster.features.doctor.findings.tokens import token_findings
from cluster.model.ids import TokenId
from cluster.model.messages.diagnosis import Finding
from cluster.model.meta import Meta
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp
from tools.support.builders import make_state


def day(number: int) -> Timestamp:
    return Timestamp(number * 86_400 * SECOND_NS)


def found(renewed: int, until: int, now: int) -> list[Finding]:
    token = DeployToken(
        id=TokenId("t"),
        meta=Meta(),
        name="ci",
        digest="",
        stacks=("shop",),
        until=day(until),
        renewed_at=day(renewed),
    )
    return list(token_findings(make_state(token), day(now)))


@pytest.mark.parametrize(
    ("renewed", "until", "now", "severity"),
    [
        (0, 0, 500, ""),
        (0, 90, 75, ""),
        (0, 90, 76, "warning"),
        (0, 90, 104, "warning"),
        (0, 90, 105, "note"),
        (0, 20, 9, ""),
        (0, 20, 10, "warning"),
        (0, 14, 13, "note"),
        (0, 1, 2, "note"),
        (88, 90, 89, "note"),
    ],
)
def test_only_a_long_lived_token_causes_a_warning_around_its_end(
    renewed: int, until: int, now: int, severity: str
) -> None:
    assert "".join(one.severity for one in found(renewed, until, now)) == severity


def test_the_end_of_a_token_does_not_resolve_its_alert() -> None:
    [before] = found(10, 100, 99)
    [after] = found(10, 100, 101)
    assert before.subject == after.subject
    assert "deploy token ci expired on" in after.text
    assert "stack token rotate ci --expires 90d" in after.remedy
