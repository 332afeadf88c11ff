"""The images of services that do not run now, but have data or a profile.

The command talks to a real API server, whose cluster is in memory.
"""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.features.registry.cleanup.leader import answer_node
from cluster.features.registry.storage.image_store import UNUSED_FOR_NS
from cluster.model.messages.node_images import CleanupQuestion
from cluster.model.units import SECOND_NS
from cluster.model.volumes.volume import NodeVolume
from tests.unit.cluster.features.registry.images import image
from tests.unit.stack.cli.image_cluster import Cluster, cluster, take_down, use_token

__all__ = ["cluster"]
DATABASE = """
services:
  db: {image: "postgres:16", pull_policy: missing, volumes: [data:/data]}
  cache: {image: "redis:8", pull_policy: missing}
volumes: {data: }
"""
OLD, NEW = (f"sha256:{digit * 64}" for digit in "12")


async def report_volumes(cluster: Cluster, *names: str) -> None:
    assert cluster.node.memory is not None
    node = next(iter(cluster.node.store().view().nodes))
    volumes = tuple(NodeVolume(name=name) for name in names)
    await cluster.node.memory.update(lambda tx: tx.update(replace(node, volumes=volumes)))


async def pass_weeks(cluster: Cluster) -> set[str]:
    """End the revisions of removed stacks, clean up, and return the names of the pushed images."""
    assert cluster.node.memory is not None
    cluster.clock.advance(2 * UNUSED_FOR_NS / SECOND_NS)
    revisions = [one for one in cluster.node.store().view().revisions if one.stack != "shop"]
    await cluster.node.memory.update(lambda tx: [tx.delete(one) for one in revisions])
    await cluster.node.images()._clean_up()
    return {one.name for one in cluster.node.images().images}


async def needed(cluster: Cluster, *digests: str) -> set[str]:
    """Return the digests that no node may remove, however full its disk is."""
    question = CleanupQuestion(images=frozenset(digests))
    return set((await answer_node(cluster.node.store(), cluster.node.images(), question)).needed)


def publish(cluster: Cluster, digest: str) -> None:
    cluster.engine.digests |= {"postgres:16": digest, "redis:8": digest.replace("1", "3")}


def digest_of(cluster: Cluster, service: str) -> str:
    found = cluster.node.store().view().service_by_name(service)
    assert found is not None
    return found.spec.image.partition("@")[2]


@pytest.mark.parametrize("has_token", [False, True])
async def test_down_and_up_keep_the_image_for_as_long_as_the_data(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, *, has_token: bool
) -> None:
    if has_token:
        await use_token(cluster, monkeypatch)
    publish(cluster, OLD)
    await cluster.deploy(file=DATABASE)
    await report_volumes(cluster, "shop_data")
    publish(cluster, NEW)
    await cluster.stack("rm", "shop")
    await pass_weeks(cluster)
    assert await needed(cluster, OLD, OLD.replace("1", "3")) == {OLD}
    await cluster.deploy(file=DATABASE.replace("db:", "renamed:"))
    assert digest_of(cluster, "shop_renamed") == OLD
    assert digest_of(cluster, "shop_cache") == NEW

    await take_down(cluster)
    await report_volumes(cluster)
    await pass_weeks(cluster)
    assert await needed(cluster, OLD) == set()
    await cluster.deploy(file=DATABASE)
    assert digest_of(cluster, "shop_db") == NEW


async def test_the_image_of_data_gives_way_to_a_pull_and_is_not_for_other_stacks(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(cluster, OLD)
    await cluster.deploy(file=DATABASE)
    await report_volumes(cluster, "shop_data")
    await take_down(cluster)
    publish(cluster, NEW)
    await cluster.deploy("blog", DATABASE)
    assert digest_of(cluster, "blog_db") == NEW
    await cluster.stack("deploy", "--detach", "--resolve-image", "always", "shop")
    assert digest_of(cluster, "shop_db") == NEW
    await take_down(cluster)
    shown = (await cluster.api("GET", "/stacks/shop?images=true"))[1]["DataImages"]
    assert [one["Image"] for one in shown] == [f"postgres:16@{NEW}"]
    cluster.api.token = await use_token(cluster, monkeypatch, "blog")
    assert "postgres" not in str(await cluster.api("GET", "/stacks/shop?images=true"))


@pytest.mark.parametrize("removed", ["shop_db", "shop_db shop_cache"])
async def test_a_failed_upgrade_does_not_replace_the_image_of_the_data(
    cluster: Cluster, removed: str
) -> None:
    publish(cluster, OLD)
    await cluster.deploy(file=DATABASE)
    await report_volumes(cluster, "shop_data")
    for service in removed.split():
        await cluster.remove(service)
    publish(cluster, NEW)
    await cluster.stack("deploy", "--detach", "--atomic", "--resolve-image", "always", "shop")
    assert digest_of(cluster, "shop_db") == NEW
    await cluster.remove("shop_db")  # as the rollback does
    await cluster.deploy(file=DATABASE)
    assert digest_of(cluster, "shop_db") == OLD


async def test_a_build_stays_with_its_data_and_with_its_profile(cluster: Cluster) -> None:
    file = "services:\n  db: {build: ., volumes: [data:/data]}\n  web: {build: .}\n"
    names = ("shop-db", "shop-web", "shop-tool", "shop-unknown")
    for name in names:
        await cluster.push(name, name=name)
    await cluster.deploy(file=f"{file}volumes: {{data: }}")
    await report_volumes(cluster, "shop_data")
    file += "  tool: {build: ., profiles: [tools]}\nvolumes: {data: }"
    await cluster.deploy(file=file)  # which changes no service
    assert await pass_weeks(cluster) == {"shop-db:latest", "shop-web:latest", "shop-tool:latest"}
    await take_down(cluster)
    assert await pass_weeks(cluster) == {"shop-db:latest", "shop-tool:latest"}
    tool = image(b"shop-tool")[0]
    assert await needed(cluster, tool) == {tool}
    await report_volumes(cluster)
    assert await pass_weeks(cluster) == set()


async def test_a_profile_keeps_its_tag_and_a_repository_its_last_explicit_push(
    cluster: Cluster,
) -> None:
    for name in ("tools:1", "tools:2", "tools:3"):
        await cluster.push(name, stack="", name=name)
    services = "{web: {image: nginx}, old: {image: 'tools:1', profiles: [old]}}"
    await cluster.deploy(file=f"services: {services}")
    assert await pass_weeks(cluster) == {"tools:1", "tools:3"}
    Path("compose.yml").write_text("services: {web: {image: nginx, init: true}}")
    await cluster.stack("deploy", "--detach", "shop")
    assert await pass_weeks(cluster) == {"tools:3"}
    removed, _ = await cluster.node.images().remove_unused(0)  # as a prune does
    assert [one.name for one in removed] == ["tools:3"]
