"""When commands go to the cluster that `stack node add` has made."""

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


@pytest.mark.parametrize("host", ["ssh://far", "tcp://127.0.0.1:9", "unix:///tunnel/stackd.sock"])
def test_a_later_context_of_a_server_comes_first(
    environment: dict[str, str], tmp_path: Path, host: str
) -> None:
    write_context(tmp_path, "server", {"Host": host})
    use_context(tmp_path, "server")
    assert find_endpoint(None, environment).url == host
    remember_cluster(OWN, environment)
    assert find_endpoint(None, environment).url == OWN


@pytest.mark.parametrize("name", ["other", "windows", "default", ""])
def test_the_context_of_a_local_engine_hides_neither_the_cluster_nor_a_login(
    environment: dict[str, str], tmp_path: Path, name: str
) -> None:
    write_context(tmp_path, "windows", {"Host": "npipe:////./pipe/dockerDesktopLinuxEngine"})
    use_context(tmp_path, name)
    assert find_endpoint(None, environment).url == OWN
    remember_cluster("tcp://h1:2372", environment, token=f"stk_a_b.{'0' * 64}@h1")
    use_context(tmp_path, "desktop")
    assert find_endpoint(None, environment).is_personal


def test_a_later_context_that_cannot_be_read_is_an_error(
    environment: dict[str, str], tmp_path: Path
) -> None:
    use_context(tmp_path, "staging")
    with pytest.raises(UsageError, match="'staging' not found"):
        find_endpoint(None, environment)


@pytest.mark.parametrize("url", ["ssh://Web1", "ssh://Me@corp@Web1.Prod:22", "ssh://a@[FD00::1]:2"])
def test_an_alias_keeps_its_case(environment: dict[str, str], url: str) -> None:
    remember_cluster(url, environment)
    assert find_endpoint(None, environment).url == url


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
