"""Secrets and configs rotate after an edit, also with Docker's client."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.conftest import Measure
from tests.support.file_search import files_with
from tools.lab.cluster import HOSTS, Cluster, Container, idle, wait_for

CANARY = "canary-of-the-rotation"


def _deploy(cluster: Cluster, secret: str, config: str) -> str:
    """Deploy two services with the stock client, of which only one reads the files."""
    directory = Path(cluster.docker_config)
    (directory / "pass.txt").write_text(secret)
    (directory / "conf.txt").write_text(config)
    quick = {"monitor": "1s", "parallelism": 0}
    reader = {
        **idle(update_config=quick),
        "secrets": ["pass"],
        "configs": [{"source": "conf", "target": "/etc/conf"}],
    }
    path = cluster.compose_file(
        {
            "version": "3.8",
            "services": {"web": reader, "api": idle(update_config=quick)},
            "secrets": {"pass": {"file": str(directory / "pass.txt")}},
            "configs": {"conf": {"file": str(directory / "conf.txt")}},
        }
    )
    said = cluster.docker("stack", "deploy", "-c", path, "--resolve-image", "never", "shop")
    return said.stdout + said.stderr


def _contents(cluster: Cluster, containers: list[Container]) -> set[str]:
    command = ("sh", "-c", "cat /run/secrets/pass; echo; cat /etc/conf")
    return {cluster.docker("exec", one.id, *command, host=one.host).stdout for one in containers}


def _ids(cluster: Cluster, name: str) -> set[str]:
    return {task.id for task in cluster.running_tasks(name)}


def _update_state(cluster: Cluster, name: str) -> str:
    return str((cluster.service(name).get("UpdateStatus") or {}).get("State"))


def _names(cluster: Cluster, kind: str) -> set[str]:
    return {one["Spec"]["Name"] for one in cluster.api("GET", f"/{kind}")}


def _places_with(cluster: Cluster, needle: str, *said: object) -> list[str]:
    """Find a content in responses to clients and on the disks of the hosts."""
    forms = (needle, base64.b64encode(needle.encode()).decode())
    shown: dict[str, Any] = {
        "history": cluster.stack("history", "shop").stdout,
        "secrets": cluster.api("GET", "/secrets"),
        "services": cluster.api("GET", "/services"),
        "stacks": cluster.api("GET", "/stacks"),
        "said": said,
    }
    found = [name for name, text in shown.items() if any(f in json.dumps(text) for f in forms)]
    for host in HOSTS:
        found += map(str, files_with(cluster.lab.host(host).directory, *map(str.encode, forms)))
    return found


@pytest.mark.variant(of="test_changed_content_becomes_a_new_object_under_the_same_name")
def test_dockers_client_rotates_secrets_and_configs(cluster: Cluster, measure: Measure) -> None:
    _deploy(cluster, "one", "first")
    web = cluster.wait_running("shop_web", 1)
    cluster.wait_running("shop_api", 1)
    assert _contents(cluster, web) == {"one\nfirst"}
    api = _ids(cluster, "shop_api")

    with measure("stock docker stack deploy with a changed secret: until the tasks run"):
        said = _deploy(cluster, CANARY, "first")
        fresh = cluster.wait_running("shop_web", 1, without={one.id for one in web})
    assert _contents(cluster, fresh) == {f"{CANARY}\nfirst"}
    assert _ids(cluster, "shop_api") == api
    assert "shop_pass" in _names(cluster, "secrets")
    assert len(_names(cluster, "secrets")) == 2

    # what has not run for its monitor is nothing that a rollback returns to
    wait_for("the end of the update", lambda: _update_state(cluster, "shop_web") == "completed")
    with cluster.unchanged():
        _deploy(cluster, CANARY, "first")

    _deploy(cluster, CANARY, "second")
    newest = cluster.wait_running("shop_web", 1, without={one.id for one in fresh})
    assert _contents(cluster, newest) == {f"{CANARY}\nsecond"}
    assert _ids(cluster, "shop_api") == api

    # our client sees what is there and changes nothing; what it deploys the other finds again
    directory = Path(cluster.docker_config)
    same = cluster.compose_file(
        {
            "services": {
                "web": {
                    **idle(update_config={"monitor": "1s", "parallelism": 0}),
                    "secrets": ["pass"],
                },
            },
            "secrets": {"pass": {"file": str(directory / "pass.txt")}},
        }
    )
    diff = cluster.stack("diff", "-c", same, "shop", code=10).stdout
    assert "secret" not in diff
    assert CANARY not in diff
    assert _places_with(cluster, CANARY, said, diff) == []
    assert _places_with(cluster, "BEGIN CERTIFICATE")  # what does lie there is found

    # a rollback brings the old content back, though its name went to the new one
    cluster.docker("service", "rollback", "--detach", "shop_web")
    wait_for(
        "the config of before",
        lambda: (
            len(now := cluster.containers("shop_web")) == 1
            and not {one.id for one in now} & {one.id for one in newest}
        ),
    )
    back = cluster.wait_running("shop_web", 1, without={one.id for one in newest})
    assert _contents(cluster, back) == {f"{CANARY}\nfirst"}
    cluster.docker("stack", "rm", "shop")
    wait_for("the files to go", lambda: not _names(cluster, "secrets") | _names(cluster, "configs"))


@pytest.mark.variant(of="test_versions_made_by_our_client_are_recognized")
def test_both_clients_can_rotate_the_same_secret(cluster: Cluster) -> None:
    file = {
        "services": {"web": {**idle(update_config={"monitor": "1s"}), "secrets": ["pass"]}},
        "secrets": {"pass": {"file": str(Path(cluster.docker_config) / "both.txt")}},
        "version": "3.8",
    }
    path = cluster.compose_file(file)

    def content(secret: str) -> Path:
        written = Path(cluster.docker_config) / "both.txt"
        written.write_text(secret)
        return written

    def ours(secret: str) -> None:
        content(secret)
        here = ("--stable", "0", "--resolve-image", "never")
        cluster.stack("deploy", "-c", path, *here, "shop")

    def stock(secret: str) -> None:
        content(secret)
        cluster.docker("stack", "deploy", "-c", path, "--resolve-image", "never", "shop")

    def read() -> str:
        [one] = cluster.wait_running("shop_web", 1)
        # empty if it is being replaced
        said = cluster.docker("exec", one.id, "cat", "/run/secrets/pass", host=one.host, code=None)
        return said.stdout

    ours("1")
    ours("2")
    for deploy in (stock, ours):
        cluster.wait_running("shop_web", 1)
        before = _ids(cluster, "shop_web")
        deploy("2")  # what is there already, under another name
        cluster.wait_running("shop_web", 1)
        assert _ids(cluster, "shop_web") == before
    stock("3")
    wait_for("the third content", lambda: read() == "3")
    before = _ids(cluster, "shop_web")
    ours("3")
    assert _ids(cluster, "shop_web") == before
    cluster.stack("rollback", "--stable", "0", "shop", "1")
    assert read() == "1"
    cluster.stack("rm", "shop")
