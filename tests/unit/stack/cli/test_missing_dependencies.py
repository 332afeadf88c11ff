"""A dependency that does not exist holds a service back, unless --no-deps says otherwise."""

from pathlib import Path

from cluster.orchestrator.dependencies import unmet_dependencies
from tests.unit.cluster.api.watched_commands import run_watched
from tests.unit.stack.cli.image_cluster import Cluster, cluster

__all__ = ["cluster"]

FILE = """
name: shop
services:
  web: {image: i, depends_on: [db, cache], deploy: {replicas: 1}}
  db: {image: i, deploy: {replicas: 0}}
  cache: {image: i}
"""


def awaited(cluster: Cluster) -> list[str]:
    state = cluster.node.store().view()
    web = state.service_by_name("shop_web")
    assert web is not None
    return unmet_dependencies(state, web)


async def test_no_deps_waits_only_for_dependencies_that_are_deployed(cluster: Cluster) -> None:
    """No task starts in this cluster, so each `up` ends with its timeout."""
    Path("compose.yml").write_text(FILE)
    up = ("up", "-d", "--stable", "0", "--timeout", "0.01", "--no-deps")
    assert await run_watched(cluster.node, ["-H", cluster.host, *up, "web"]) == 5
    assert awaited(cluster) == []
    assert await run_watched(cluster.node, ["-H", cluster.host, *up, "cache", "web"]) == 5
    assert awaited(cluster) == ["shop_cache to start"]


async def test_a_removal_names_the_services_that_would_wait(cluster: Cluster) -> None:
    await cluster.deploy(file=FILE)
    said = await cluster.stack("down", "db")
    assert "shop_web stays, but its next start or update waits for shop_db:" in said
    assert "shop_cache" not in said
    assert awaited(cluster) == ["shop_cache to start", "shop_db to start"]
    advice = said.partition("'stack ")[2].partition("'")[0]
    assert "warning" not in await cluster.stack(*advice.split())
    assert cluster.node.store().view().service_by_name("shop_web") is None
