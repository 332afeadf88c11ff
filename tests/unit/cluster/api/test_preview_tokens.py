"""A token for previews deploys and removes them within its limits, and reaches no other stack."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.access.preview_tokens import narrowed
from cluster.commands.access.tokens import find_token
from cluster.commands.images.image_choice import Purpose
from cluster.commands.images.image_scope import check_push, choice_for, is_open_to, preview_for_push
from cluster.errors import PermissionDenied
from cluster.features.run.leader import RunLeases
from cluster.model.images.pushed_image import PushedImage
from cluster.model.services.resources import Limits, ResourceRequirements
from cluster.model.units import MIB_BYTES, SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MANAGER_ID
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.preview_pipeline import DEPLOY, FILE, PREVIEW, Pipeline, ci
from tests.unit.cluster.rules.shop_project import Shop, shop

__all__ = ["ci", "shop"]

pytestmark = pytest.mark.with_features
HOUR = {"Lifetime": 3600 * SECOND_NS}


def limit_of(shop: Shop, service: str) -> int:
    return shop.state.service_by_name(service).spec.task_template.resources.limits.memory_bytes


def service_request(stack: str, memory_bytes: int = 0) -> dict[str, Any]:
    template = {
        "ContainerSpec": {"Image": "web"},
        "Networks": [{"Target": f"{stack}_default"}],
        "Resources": {"Limits": {"MemoryBytes": memory_bytes}},
    }
    return {"Name": f"{stack}_more", "Labels": {NAMESPACE_LABEL: stack}, "TaskTemplate": template}


async def test_a_file_without_limits_deploys_with_the_default(shop: Shop, ci: Pipeline) -> None:
    await ci(*PREVIEW, "--dry-run", "shop-pr-1", code=10)
    said = await ci(*PREVIEW, "shop-pr-1")
    assert "limits the memory of shop-pr-1_web to 512 MiB" in said
    assert limit_of(shop, "shop-pr-1_web") == 512 * MIB_BYTES
    await ci(*PREVIEW, "--dry-run", "shop-pr-1")
    await ci(*PREVIEW, "shop-pr-1", file=FILE.replace("image: web", "image: web, mem_limit: 64m"))
    assert limit_of(shop, "shop-pr-1_web") == 64 * MIB_BYTES
    status, answer = await ci.api("POST", "/services/create", service_request("shop-pr-1"))
    assert status == 403
    assert "has no limit" in answer["message"]


async def test_a_file_with_reservations_deploys_and_runs_without_them(
    shop: Shop, ci: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The node in memory has no leases of runs, and without them the client gives its task up.
    leases = RunLeases(shop.node.store(), ManualClock())
    monkeypatch.setattr(shop.node, "renew", leases.renew, raising=False)
    reserved = "{resources: {reservations: {cpus: '1', memory: 1g}}}"
    await ci(*PREVIEW, "shop-pr-1", file=f"services: {{web: {{image: web, deploy: {reserved}}}}}")
    assert limit_of(shop, "shop-pr-1_web") == 512 * MIB_BYTES
    command = ("-p", "shop-pr-1", "run", "-c", "compose.yaml", "-d", "web", "true")
    async with asyncio.TaskGroup() as group:
        running = group.create_task(ci(*command, code=1))
        while not shop.state.tasks.count("one-off", "") and not running.done():
            await asyncio.sleep(0.01)
        assert not running.done(), running.result()
        [task] = shop.state.tasks.find("one-off", "")
        # The cluster in memory starts no task, so only this ends the command.
        await shop.node.store().update(lambda tx: tx.delete(task))
    assert "it has been removed" in running.result()
    assert task.spec.resources == ResourceRequirements(limits=Limits(memory_bytes=512 * MIB_BYTES))


async def test_its_previews_stay_within_their_memory(shop: Shop, ci: Pipeline) -> None:
    await ci(*PREVIEW, "shop-pr-1")
    await ci(*PREVIEW, "shop-pr-2")
    refusal = "may have 1024 MiB as the memory limits of its tasks"
    assert refusal in await ci("service", "scale", "-d", "shop-pr-1_web=2", code=1)
    request = service_request("shop-pr-1", 8 * MIB_BYTES)
    assert refusal in (await ci.api("POST", "/services/create", request))[1]["message"]
    await ci("service", "scale", "-d", "shop-pr-1_web=0")
    assert (await ci.api("POST", "/services/create", request))[0] == 201


async def test_it_has_a_number_of_previews_and_a_longest_expiry(ci: Pipeline) -> None:
    said = await ci(*PREVIEW, "--expires", "5d", "shop-pr-1", code=1)
    assert "deploy with --expires 4d" in said
    await ci(*PREVIEW, "--expires", "4d", "shop-pr-1")
    assert (await ci.api("POST", "/stacks/shop-pr-2/preview", HOUR))[0] == 200
    assert "may have 2 previews" in await ci(*PREVIEW, "shop-pr-3", code=1)
    await ci(*PREVIEW, "shop-pr-1")
    assert (await ci.api("DELETE", "/stacks/shop-pr-1/preview"))[0] < 300
    await ci(*PREVIEW, "shop-pr-3")


async def test_it_makes_no_ordinary_stack(shop: Shop, ci: Pipeline) -> None:
    assert "may only deploy previews named shop*" in await ci(*DEPLOY, "shop-new", code=1)
    labels = {NAMESPACE_LABEL: "shop-new"}
    network = {"Name": "shop-new_net", "Driver": "overlay", "Labels": labels}
    for method, path, body in (
        ("POST", "/stacks/shop-new/lease", {"Holder": "ci", "Seconds": 60}),
        ("POST", "/stacks/shop-new/deploy", {"Networks": [network]}),
        ("POST", "/networks/create", network),
        ("POST", "/secrets/create", {"Name": "shop-new_key", "Data": "aw==", "Labels": labels}),
        ("POST", "/stackyard/volumes/shop-new_data/fill?stack=shop-new", {"Preview": HOUR}),
    ):
        assert (await ci.api(method, path, body))[0] == 403, path
    assert shop.state.stack_by_name("shop-new") is None


async def test_it_neither_reads_nor_changes_an_ordinary_stack(shop: Shop, ci: Pipeline) -> None:
    node = shop.state.node(MANAGER_ID)
    volumes = (
        NodeVolume(name="shop_data", labels={NAMESPACE_LABEL: "shop"}),
        NodeVolume(name="shop-old_data", labels={NAMESPACE_LABEL: "shop-old"}),
        NodeVolume(name="shop-plain_data"),
    )
    shop.node.memory.put(replace(node, volumes=volumes))
    await ci(*PREVIEW, "shop-pr-1")
    service = shop.state.service_by_name("shop_web")
    for path in ("/stacks", "/services", "/tasks", "/networks", "/stackyard/volumes"):
        status, answer = await ci.api("GET", path)
        assert status == 200
        assert not [name for name in ("'shop'", "shop_", "old_", "plain_") if name in str(answer)]
    for method, path in (
        ("GET", "/stacks/shop"),
        ("GET", "/stacks/shop/revisions"),
        ("GET", "/stacks/shop/logs?stdout=1"),
        ("GET", "/stacks/shop-old/revisions"),
        ("GET", "/services/shop_web"),
        ("DELETE", "/services/shop_web"),
        ("POST", "/stacks/shop/preview"),
        ("DELETE", "/stacks/shop/preview"),
        ("POST", "/stacks/shop/remove"),
        ("POST", "/stacks/shop/rollback"),
        ("DELETE", "/stacks/shop/lease?force=1"),
        ("POST", "/stackyard/volumes/shop_data/compare"),
        ("POST", "/stackyard/volumes/shop-plain_data/compare"),
    ):
        assert (await ci.api(method, path, HOUR if method == "POST" else None))[0] == 403, path
    assert (await ci.api("DELETE", f"/services/{service.id}"))[0] in {403, 404}
    assert shop.state.service_by_name("shop_web") == service


async def test_a_request_loses_a_name_that_becomes_an_ordinary_stacks(shop: Shop, ci) -> None:
    stored = find_token(shop.state, "ci")
    assert not stored.covers("shop-new")
    earlier = narrowed(stored, shop.state)
    assert earlier.covers("shop-new")
    await shop(*DEPLOY, "shop-new")
    assert not narrowed(earlier, shop.state).covers("shop-new")


async def test_its_images_count_only_for_its_previews(shop: Shop, ci: Pipeline) -> None:
    await ci(*PREVIEW, "shop-pr-1")
    state = shop.state
    token = narrowed(find_token(state, "ci"), state)
    for name in ("shop-web", "shop/web", "shop", "shop-pr-2-web"):
        with pytest.raises(PermissionDenied):
            check_push(token, state, (), name)
    name = "shop-pr-1-web:latest"
    check_push(token, state, (), name)
    members: dict[str, Any] = {"name": name, "digest": "sha256:1", "pushed_at": Timestamp(1)}
    own = PushedImage(
        **members, author="token ci", stacks=(preview_for_push(token, state, name, ""),)
    )
    for stack, is_used in (("shop-pr-1", True), ("shop", False)):
        assert bool(choice_for(state, lambda _: [own], name, [stack], Purpose(stack))) == is_used
    of_production = PushedImage(**members, author="token production", stacks=("shop*",))
    assert is_open_to(token, state, own)
    assert not is_open_to(token, state, of_production)


async def test_it_pushes_nothing_for_a_preview_that_has_ended(shop: Shop, ci: Pipeline) -> None:
    await ci(*PREVIEW, "shop-pr-1")
    await ci.api("DELETE", "/stacks/shop-pr-1/preview")
    state = shop.state
    assert state.stack_by_name("shop-pr-1").preview.has_ended
    with pytest.raises(PermissionDenied, match="a preview that exists"):
        check_push(narrowed(find_token(state, "ci"), state), state, (), "shop-pr-1-web")


async def test_it_is_not_told_to_ask_for_a_permission_that_it_cannot_get(ci: Pipeline) -> None:
    file = "services: {web: {image: web, cap_add: [NET_ADMIN]}}"
    said = await ci(*PREVIEW, "shop-pr-1", code=1, file=file)
    assert "a token for previews cannot get that permission" in said


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ("--max-previews 3", 2, "need --previews"),
        ("--previews --allow volumes", 2, "cannot be combined"),
        ("--previews --allow host-binds", 1, "lets a preview reach other stacks"),
        ("--previews --max-memory lots", 2, "--max-memory: invalid size 'lots'"),
        ("--previews --max-expiry 100d", 2, "90d at most"),
        ("--previews --max-memory 1g --default-memory 2g", 1, "DefaultMemory"),
        ("--previews --allow data-from=shop*", 1, "data-from=shop-staging"),
    ],
)
async def test_invalid_limits_create_no_token(shop: Shop, words: str, code: int, said: str) -> None:
    Path("compose.yaml").write_text(FILE)
    assert said in await shop("token", "create", "ci", "--stack", "p*", *words.split(), code=code)
    assert not shop.state.tokens


async def test_copying_data_needs_a_permission_for_the_source(shop: Shop, ci, monkeypatch) -> None:
    monkeypatch.setattr(shop.node, "leading_part", lambda _: None, raising=False)
    await ci(*PREVIEW, "shop-pr-1")
    answers = [
        await ci.api("POST", f"/stacks/shop-pr-1/data-from/{s}", {}) for s in ("shop", "nope")
    ]
    assert [status for status, _ in answers] == [403, 403]
    assert "--allow data-from=shop" in answers[0][1]["message"]
    assert answers[0][1]["message"].replace("shop*", "").replace("shop", "nope") == answers[1][1][
        "message"
    ].replace("shop*", "")


@pytest.mark.parametrize(
    ("options", "file"),
    [((), "services: {web: {image: web, cap_add: [NET_ADMIN]}}"), (("--data-from", "shop"), FILE)],
)
async def test_a_refused_preview_leaves_nothing(
    shop: Shop, ci: Pipeline, options: tuple[str, ...], file: str
) -> None:
    assert "may not" in await ci(*PREVIEW, *options, "shop-pr-1", code=1, file=file)
    assert shop.state.stack_by_name("shop-pr-1") is None


@pytest.mark.parametrize(("preview", "image"), [("shop-web", "web"), ("shop-pr-1", "shop-web")])
async def test_a_preview_keeps_no_image_from_production(
    shop: Shop, ci: Pipeline, preview: str, image: str
) -> None:
    await shop("token", "create", "production", "--stack", "shop")
    await ci(*PREVIEW, preview, file=f"services: {{web: {{image: {image}}}}}")
    check_push(find_token(shop.state, "production"), shop.state, (), "shop-web")


async def test_it_takes_no_name_that_an_ordinary_token_is_for(shop: Shop, ci: Pipeline) -> None:
    await shop("token", "create", "staging", "--stack", "shop-staging")
    assert "that no other stack has" in await ci(*PREVIEW, "shop-staging", code=1)
