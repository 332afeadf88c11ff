"""Plans, rotation and pruning on real engines, without leaking secrets."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.file_search import files_with
from tools.lab.cluster import HOSTS, Cluster, idle, lean

CANARY = "canary-of-the-deployment"

FILE: dict[str, Any] = {
    "services": {
        "web": {
            **lean(update_config={"monitor": "1s", "order": "start-first"}),
            "environment": {"A": "1", "B": "2", "C": "in the environment"},
            "labels": {"x": "1", "y": "2"},
            "secrets": [{"source": "pass", "target": "p"}],
            "configs": [{"source": "conf", "target": "/etc/conf"}],
            "ulimits": {"nofile": 1000, "nproc": 500},
            "extra_hosts": {"one": "10.0.0.1", "two": "10.0.0.2"},
            "privileged": False,
            "shm_size": "16m",
        },
        "other": {**lean(update_config={"monitor": "1s"}), "environment": {"A": "1"}},
    },
    "secrets": {"pass": {"environment": "PASS"}},
    "configs": {"conf": {"content": "in a config"}},
}


@pytest.fixture
def shop(cluster: Cluster) -> Iterator[Cluster]:
    yield cluster
    cluster.stack("rm", "shop", code=None)


def deploy(cluster: Cluster, content: object, *options: str, code: int = 0, secret: str = CANARY):
    file = cluster.compose_file(json.dumps(content))
    return cluster.stack(
        "deploy", "-c", file, "--stable", "0", *options, "shop", env={"PASS": secret}, code=code
    )


def test_prune_removes_services_files_and_networks(shop: Cluster) -> None:
    less = {"services": {"other": idle(replicas=0)}}
    web = {**idle(), "secrets": ["pass"], "configs": ["conf"], "networks": ["extra"]}
    services = {**less["services"], "web": web}
    deploy(shop, {**FILE, "services": services, "networks": {"extra": {}}})
    deploy(shop, less, "--prune")
    assert shop.service_names() == {"shop_other"}
    assert len(shop.api("GET", "/secrets")) == 1, "kept for the revision before"
    swarm = [n["Name"] for n in shop.api("GET", "/networks") if n["Scope"] == "swarm"]
    assert "shop_default" in swarm
    assert "shop_extra" not in swarm
    shop.stack("rollback", "--stable", "0", "shop", "1")
    assert shop.service_names() == {"shop_web", "shop_other"}
    shop.stack("rm", "shop")
    assert shop.api("GET", "/secrets") == shop.api("GET", "/configs") == []


def test_a_secret_is_in_no_output_and_on_no_disk(shop: Cluster, tmp_path: Path) -> None:
    crash = {**FILE["services"]["other"], "command": "sh -c 'sleep 0.2; exit 3'"}
    broken = {**FILE, "services": {**FILE["services"], "other": crash}}
    secret = {"PASS": CANARY}
    plan = str(tmp_path / "plan.json")
    file = shop.compose_file(json.dumps(FILE))
    outputs = [
        shop.stack("diff", "-c", file, "-o", plan, "shop", code=10, env=secret),
        deploy(shop, FILE, "--output", "json"),
        deploy(shop, FILE, "--output", "json", secret=f"{CANARY}-2"),
        shop.stack("diff", "-c", file, "--format", "json", "shop", code=10, env=secret),
        deploy(shop, broken, "--output", "json", "--stable", "5", code=3),
    ]
    questions = (
        ("status", "shop", "--format", "json"),
        ("history", "shop", "--format", "json"),
        ("history", "shop", "1"),
        ("audit", "--stack", "shop", "--format", "json"),
        ("service", "inspect", "shop_web"),
        ("secret", "ls", "--format", "json"),
    )
    outputs += [shop.stack(*question) for question in questions]
    now = shop.docker("info", "--format", "{{.SystemTime}}").stdout.strip()
    outputs.append(shop.docker("events", "--since", "0", "--until", now))
    said = "".join(one.stdout + one.stderr for one in outputs) + Path(plan).read_text()
    assert CANARY not in said
    encoded = base64.b64encode(CANARY.encode()).rstrip(b"=")[:-2]
    assert encoded.decode() not in said
    copy = tmp_path / "cluster.backup"
    shop.stack(
        "backup", "cluster", "create", str(copy), env={"STACK_BACKUP_PASSPHRASE": "correct horse"}
    )
    assert not files_with(tmp_path, CANARY.encode(), encoded)
    for host in HOSTS:
        place = shop.lab.host(host)
        assert not files_with(place.directory / "stackd", CANARY.encode(), encoded)
        log = place.log("stackd").read_bytes()
        assert b"stackd started" in log
        assert CANARY.encode() not in log
        assert encoded not in log
