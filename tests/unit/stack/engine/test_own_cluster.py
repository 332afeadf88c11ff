"""When commands go to the cluster that `stack node add` has made."""

from __future__ import annotations

from pathlib import Path

import pytest

from stack.engine import endpoint
from stack.engine.endpoint import STACKD_SOCKET, find_address, find_endpoint
from stack.engine.own_cluster import remember_cluster
from stack.errors import UsageError
from tests.support.docker_contexts import use_context, write_context

OWN = "ssh://admin@h1"


@pytest.fixture
def environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    monkeypatch.setattr(endpoint, "_has_stackd", lambda: False)  # whatever this machine has
    for name in ("desktop", "other"):
        write_context(tmp_path, name, {"Host": f"unix:///{name}"})
    use_context(tmp_path, "desktop")
    made = {"DOCKER_CONFIG": str(tmp_path)}
    remember_cluster(OWN, made)
    return made


def test_it_precedes_the_context_of_that_time_which_still_builds(
    environment: dict[str, str],
) -> None:
    assert find_endpoint(None, environment).url == OWN
    assert find_address(None, environment).url == "unix:///desktop"


def test_whatever_the_user_chooses_comes_first(environment: dict[str, str], tmp_path: Path) -> None:
    assert find_endpoint("unix:///given", environment).address == "/given"
    assert find_endpoint(None, environment, "desktop").address == "/desktop"
    assert find_endpoint(None, {**environment, "DOCKER_HOST": "unix:///set"}).address == "/set"
    assert find_endpoint(None, {**environment, "DOCKER_CONTEXT": "other"}).address == "/other"
    use_context(tmp_path, "other")
    assert find_endpoint(None, environment).address == "/other"


def test_a_node_stays_with_its_own_stackd(
    environment: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_context(tmp_path, "default")
    remember_cluster(OWN, environment)
    monkeypatch.setattr(endpoint, "_has_stackd", lambda: True)
    assert find_endpoint(None, environment).address == STACKD_SOCKET


@pytest.mark.parametrize("text", ["", "[]", '{"host": 1, "context": "desktop"}'])
def test_a_damaged_file_leads_to_no_other_cluster(
    environment: dict[str, str], tmp_path: Path, text: str
) -> None:
    (tmp_path / "stackyard.json").write_text(text)
    with pytest.raises(UsageError, match=r"stackyard\.json: cannot be read"):
        find_endpoint(None, environment)
