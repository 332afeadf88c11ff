"""Which of the images that were pushed under one name a deployment takes.

The command talks to a real API server, whose cluster is in memory. tests/e2e builds real images.
"""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.features.registry.storage.image_store import UNUSED_FOR_NS, ImageStore
from cluster.model.stack import KEPT_REVISIONS
from cluster.model.units import SECOND_NS
from stack.engine_api.built_images import run_name
from tests.unit.cluster.features.registry.images import image
from tests.unit.stack.cli.image_cluster import Cluster, cluster

__all__ = ["cluster"]
ONLY_USES = "services: {web: {image: app}}"
TWO = "services: {web: {image: app, build: .}, worker: {image: app, build: .}}"
KEPT = "warning: image app:latest: its last build was rolled back"


@pytest.mark.parametrize("rollback", ["rollback shop", "service rollback shop_web"])
async def test_a_build_that_was_rolled_back_returns_only_if_it_is_built_again(
    cluster: Cluster, rollback: str
) -> None:
    await cluster.release("good", "bad")
    await cluster.stack(*rollback.split(), "--detach")
    assert KEPT in await cluster.deploy()
    assert cluster.runs("good")
    await cluster.remove()
    for _ in range(2):
        await cluster.deploy()
        assert cluster.runs("good")
    await cluster.push("bad")
    assert KEPT not in await cluster.deploy()
    assert cluster.runs("bad")


async def test_a_rollback_is_remembered_longer_than_its_revision(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.release("good", "bad")
    await cluster.stack("rollback", "--detach", "shop")
    for number in range(KEPT_REVISIONS + 2):
        monkeypatch.setenv("N", str(number + 1))
        await cluster.deploy()
    assert cluster.runs("good")


async def test_a_rollback_counts_while_the_disk_still_saves_the_release(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.release("good")
    await cluster.push("bad")
    monkeypatch.setattr(cluster.node.images().files, "_save", asyncio.Event().wait)
    await cluster.deploy()
    await cluster.stack("rollback", "--detach", "shop")
    await cluster.deploy()
    assert cluster.runs("good")


async def test_the_last_of_several_rollbacks_decides(cluster: Cluster) -> None:
    await cluster.release("one", "two", "three")
    for revision, code in (("1", "one"), ("3", "three")):
        await cluster.stack("rollback", "--detach", "shop", revision)
        await cluster.deploy()
        assert cluster.runs(code)
    await cluster.stack("rollback", "--detach", "shop", "2")
    await cluster.remove()
    await cluster.deploy()
    assert cluster.runs("two")


async def test_a_build_that_waits_is_not_lost_by_a_rollback_or_with_time(cluster: Cluster) -> None:
    await cluster.release("good", "bad")
    await cluster.push("dropped")
    await cluster.push("fixed")
    await cluster.stack("rollback", "--detach", "shop")
    cluster.clock.advance(2 * UNUSED_FOR_NS / SECOND_NS)
    removed, _ = await cluster.node.images().remove_unused(UNUSED_FOR_NS)
    assert [one.digest for one in removed] == [image(b"dropped")[0]]
    await cluster.deploy()
    assert cluster.runs("fixed")


async def test_services_that_share_an_image_each_keep_theirs(cluster: Cluster) -> None:
    await cluster.release("old", "new", file=TWO)
    await cluster.stack("service", "rollback", "--detach", "shop_worker")
    await cluster.deploy(file=TWO)
    assert cluster.runs("new")
    assert cluster.runs("old", "shop_worker")


async def test_an_explicit_push_is_for_all_stacks_and_outlasts_a_rollback(cluster: Cluster) -> None:
    await cluster.release("own")
    await cluster.push("pushed", stack="")
    await cluster.push("pushed", stack="staging")  # the same bytes
    assert "warning:" not in await cluster.deploy()
    assert cluster.runs("pushed")
    await cluster.stack("rollback", "--detach", "shop")
    assert "was rolled back, but is used again" in await cluster.deploy()
    assert cluster.runs("pushed")


async def test_a_build_for_staging_does_not_become_that_of_production(cluster: Cluster) -> None:
    await cluster.release("first", stack="staging")
    assert "warning: image app:latest is the one built for stack staging" in await cluster.deploy()
    assert "staging" not in await cluster.deploy()
    await cluster.release("second", stack="staging")
    assert "a newer one was built for stack staging, and is not used" in await cluster.deploy()
    assert cluster.runs("first")
    await cluster.release("own")
    await cluster.release("third", stack="staging")
    await cluster.remove()
    await cluster.deploy()
    assert cluster.runs("own")


async def test_a_stack_that_builds_nothing_follows_the_one_that_does(cluster: Cluster) -> None:
    await cluster.push("of no stack", stack="")
    await cluster.deploy("jobs", ONLY_USES)
    for code in ("one", "two"):
        await cluster.release(code)
        assert "is the one built for stack shop" in await cluster.deploy("jobs", ONLY_USES)
        assert cluster.runs(code, "jobs_web")
    await cluster.stack("rollback", "--detach", "shop")
    await cluster.deploy("jobs", ONLY_USES)
    assert cluster.runs("one", "jobs_web")
    _, found = await cluster.api("GET", "/distribution/app/json")  # as Docker's clients ask
    assert found["Descriptor"]["digest"] == image(b"one")[0]


async def test_a_build_for_run_is_taken_only_by_later_runs_of_its_stack(cluster: Cluster) -> None:
    async def of_run(stack: str) -> str:
        _, found = await cluster.api("GET", f"/distribution/app/json?stack={stack}&run=1")
        return str(found["Descriptor"]["digest"])

    await cluster.release("release")
    await cluster.push("experiment", name=run_name("app"))
    assert "a newer one was built only for `stack run`" in await cluster.deploy()
    assert cluster.runs("release")
    assert await of_run("shop") == image(b"experiment")[0]
    assert await of_run("other") == image(b"release")[0]
    await cluster.push("next")
    assert await of_run("shop") == image(b"next")[0]


async def test_what_an_older_manager_drops_is_not_lost(cluster: Cluster) -> None:
    await cluster.release("good", "bad")
    await cluster.stack("rollback", "--detach", "shop")
    files = cluster.node.images().files
    records = files.images
    await files.merge(replace(one, builds=(), deployments=()) for one in records)
    assert files.images == records
    assert set(ImageStore(cluster.node.images_dir, cluster.clock).images) == set(records)


async def test_a_token_gets_an_administrators_image_once_its_stack_has_had_it(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, made = await cluster.api(
        "POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["ci"]}
    )
    await cluster.release("private", stack="secret")
    monkeypatch.setenv("STACK_TOKEN", made["Token"])
    refusal = await cluster.deploy("ci", ONLY_USES, code=1)
    assert "image app:latest: its registry gave no digest" in refusal  # as if it did not exist
    monkeypatch.delenv("STACK_TOKEN")
    await cluster.deploy("ci", ONLY_USES)
    await cluster.remove("ci_web")
    monkeypatch.setenv("STACK_TOKEN", made["Token"])
    said = await cluster.deploy("ci", ONLY_USES)
    assert "is the one built for another stack" in said
    assert cluster.runs("private", "ci_web")
    cluster.api.token = made["Token"]
    await cluster.push("forged", stack="secret", name="ci-web", status=403)
    await cluster.push("wrong", stack="no/stack", name="ci-web", status=400)


@pytest.mark.parametrize(
    ("web", "options", "pushed", "warning"),
    [
        ("build: .", "", ["shop-web"], ""),
        ("build: .", "--no-push", [], ""),
        ("image: app, build: .", "", ["app"], ""),
        ("image: public, build: .", "", [], "still take it from its registry"),
        ("image: public, build: ., pull_policy: never", "", ["public"], ""),
        ("image: public, build: .", "--push", ["public"], ""),
        ("build: .", "away", [], "so deployments will not use these images"),
    ],
)
async def test_a_build_is_pushed_for_its_stack_or_says_why_not(
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    web: str,
    options: str,
    pushed: list[str],
    warning: str,
) -> None:
    done: list[object] = []
    monkeypatch.setattr("stack.cli.builds.build._build_for", lambda *_, **__: done.append("built"))
    monkeypatch.setattr("stack.cli.builds.build.push_images", lambda *a: done.append((a[2], a[4])))
    Path("compose.yml").write_text(f"name: shop\nservices: {{web: {{{web}}}}}")
    if options == "away":
        cluster.host += ".gone"
        options = ""
    said = await cluster.stack("build", *options.split())
    assert done == (["built", (pushed, "shop")] if pushed else ["built"])
    assert warning in said
    assert ("warning:" in said) == bool(warning)
