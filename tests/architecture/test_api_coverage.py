"""Every API operation and member of a service's spec has an answer and a test that exists."""

import pytest

from tests.architecture.covering_tests import ALL_OPERATIONS, PROMISES, TESTS
from tests.compat.api_coverage import FIELDS, OPERATIONS, Row
from tests.support.all_routes import ROUTES
from tools.lab.host import ROOT

MEMBERS = (ROOT / "tests/compat/traces/service-members-1.50.txt").read_text().split()


@pytest.mark.parametrize("member", MEMBERS)
def test_every_member_has_a_row(member: str) -> None:
    assert any(member == row or member.startswith((f"{row}.", f"{row}[")) for row in FIELDS)


@pytest.mark.parametrize("row", FIELDS)
def test_every_row_is_for_a_member(row: str) -> None:
    assert any(member == row or member.startswith((f"{row}.", f"{row}[")) for member in MEMBERS)


def test_there_are_43_operations() -> None:
    assert len(OPERATIONS) == 43


def test_every_served_operation_has_a_test() -> None:
    served = {f"{route.method} {route.pattern.removesuffix('/?')}" for route in ROUTES.routes}
    assert served == set(ALL_OPERATIONS)


@pytest.mark.parametrize("test", TESTS)
def test_a_named_test_exists(test: str) -> None:
    file, _, function = test.partition("::")
    function, _, script = function.removesuffix("]").partition("[")
    path = ROOT / "tests" / file
    assert f"def {function}(" in path.read_text()
    assert not script or path.with_name(f"{script}.txt").is_file()


@pytest.mark.parametrize("row", PROMISES)
def test_an_incomplete_feature_names_what_is_missing(row: Row) -> None:
    assert row.answer == "yes" or row.missing
