"""A service that finds no node says that it is down, why, and how it returns."""

import re
from typing import Any

import pytest

from cluster.api.convert.summaries import task_overview_json
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]

pytestmark = pytest.mark.with_features

CAUSE = "volume shop_data is on h1, which is down since 22:13 UTC"
OFFER = (
    "The newest backup is less than a minute old, on h2, and lacks the writes since"
    " 2023-11-14 22:13:25 UTC: `stack backup restore shop_data` restores it"
)
FAILOVER = {"backups": 1, "failover_after": "1m"}


def lose_the_node(shop: Shop, policy: dict[str, Any]) -> None:
    shop.describe({"data": {"x-stack": policy}}, db=["data:/data"])
    shop.deploy()
    if policy:
        shop.stack("backup", "run", "shop_data")
    shop.cluster.cut(shop.cluster.hosts["h1"])
    shop.cluster.run_for(5)


@pytest.mark.parametrize(
    ("policy", "next_step"),
    [
        (
            FAILOVER,
            (
                "It returns by itself soon after that node has been down for 1 minute, with the data"
                f" of its backup. {OFFER} by hand."
            ),
        ),
        ({"backups": 1}, f"It waits until that data is back or restored. {OFFER}."),
        ({}, "Bring h1 back, or begin without its data: `stack volume use shop_data NODE`."),
    ],
    ids=["failover", "backup", "no backup"],
)
def test_a_lost_volume_is_explained_with_a_command_that_works(
    shop: Shop, policy: dict[str, Any], next_step: str
) -> None:
    lose_the_node(shop, policy)
    assert shop.stack("status", "shop").endswith(f"  {CAUSE}\n\nshop_db is down. {next_step}\n")
    assert f"no suitable node ({CAUSE}; " in shop.stack("status", "shop", "--json")
    [task] = [task for task in shop.cluster.state.tasks if task.is_wanted]
    shown = task_overview_json(task)["Status"]
    assert (shown["Err"], shown["Cause"], shown["NextStep"]) == (
        task.status.error,
        CAUSE,
        next_step,
    )

    [command] = re.findall("`stack (.*)`", next_step)
    shop.stack(*command.replace("NODE", "h2").split(), "--yes")
    assert shop.nodes("db") == {"h2"}


def test_a_failover_comes_when_it_was_announced(shop: Shop) -> None:
    lose_the_node(shop, FAILOVER)
    shop.cluster.run_for(55)
    assert "is down" in shop.stack("status", "shop")
    shop.cluster.run_for(20)
    assert shop.stack("status", "shop").endswith("running   1/1\n")


def test_a_backup_that_fails_says_why(shop: Shop) -> None:
    shop.describe({"data": {"x-stack": {"backups": 1}}}, db=["data:/data"])
    shop.deploy()
    for host in ("h2", "h3"):
        shop.cluster.cut(shop.cluster.hosts[host])
    shop.cluster.run_for(5)
    said = shop.stack("backup", "run", "shop_data", code=1)
    assert said.startswith("error: too few nodes can keep a backup, as ")
    assert said.endswith(": start or add one, or ask for fewer\n")


def test_a_drained_node_is_explained(shop: Shop) -> None:
    shop.describe({"data": {}}, db=["data:/data"])
    shop.deploy()
    shop.stack("node", "update", "--availability", "drain", "h1")
    assert shop.stack("status", "shop").endswith(
        "  volume shop_data is on h1, which is drained\n\n"
        "shop_db is down. `stack volume move shop_data NODE` moves it to another node.\n"
    )


@pytest.mark.parametrize(
    ("deploy", "reason", "next_step"),
    [
        (
            {"resources": {"reservations": {"memory": "900G"}}},
            "insufficient resources on 3 nodes",
            "Lower its deploy.resources.reservations, or add a node.",
        ),
        (
            {"placement": {"constraints": ["node.labels.disk==ssd"]}},
            "scheduling constraints not satisfied on 3 nodes",
            "Change its deploy.placement.constraints, or label or add a node that meets them.",
        ),
    ],
    ids=["no room", "constraint"],
)
def test_an_update_that_fits_no_node_is_explained_and_is_no_outage(
    shop: Shop, deploy: dict[str, Any], reason: str, next_step: str
) -> None:
    shop.deploy(web={})
    assert (
        f"  task shop_web.1: no node can run it: {reason}\n  {next_step}\n"
        f"error: shop_web: no suitable node ({reason})\n"
    ) in shop.deploy("--no-atomic", web={"deploy": deploy}, code=4)
    assert f"shop_web is not updated. {next_step}" in shop.stack("status", "shop")


def test_the_status_of_a_stack_that_is_down_says_nothing_of_its_paths(shop: Shop) -> None:
    shop.write({"nginx.conf": "server {}"})
    shop.describe({"data": {}}, db=["data:/data"], nginx=["./nginx.conf:/etc/nginx.conf:ro"])
    shop.deploy()
    assert "./nginx.conf" in shop.stack("status", "shop")
    [node] = shop.nodes("db")
    shop.cluster.cut(shop.cluster.hosts[node])
    shop.cluster.run_for(5)
    status = shop.stack("status", "shop")
    assert "./nginx.conf" not in status
    assert status.splitlines()[-1].startswith("shop_db ")
    assert "./nginx.conf" in shop.stack("status", "shop", "--format", "json")


def test_no_service_is_said_to_wait_for_an_unchanged_and_healthy_database(shop: Shop) -> None:
    db = {"volumes": ["data:/data"], "healthcheck": {"test": "pg_isready"}}
    web = {"depends_on": {"db": {"condition": "service_healthy"}}}
    shop.describe({"data": {}}, db=db, web=web)
    assert "waits for shop_db" in shop.deploy()
    shop.describe({"data": {}}, db=db, web=web | {"image": "next"})
    assert "waits for" not in shop.deploy()
