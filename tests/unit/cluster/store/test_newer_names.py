"""Names that an older leader would refuse need the newest format, and others do not."""

import pytest

from cluster.model.ids import SecretId
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.store.added_members import additions_in
from tools.support.builders import make_service


@pytest.mark.parametrize(("name", "formats"), [("a" * 63, []), ("a" * 64, [3]), ("a.b", [3])])
def test_of_a_service(name: str, formats: list[int]) -> None:
    assert [number for number, _ in additions_in(make_service(name))] == formats


@pytest.mark.parametrize(("name", "formats"), [("a." * 31 + "aa", []), ("a" * 65, [3])])
def test_of_a_secret(name: str, formats: list[int]) -> None:
    secret = Secret(id=SecretId("s"), meta=Meta(), spec=SecretSpec(name=name, data=b"x"))
    assert [number for number, _ in additions_in(secret)] == formats
