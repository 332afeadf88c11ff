"""A dry run of a preview says what ``--data-from`` would do, and changes nothing."""

import pytest
from msgspec.structs import replace

from cluster.commands.access.tokens import find_token
from cluster.locality.homes import set_home
from cluster.model.volumes.volume import NodeVolume, VolumeBackup, VolumeHome
from cluster.store.transaction import Transaction
from tests.compat.memory_node import MANAGER_ID
from tests.unit.cluster.api.preview_pipeline import DEPLOY, PREVIEW, Pipeline, ci
from tests.unit.cluster.rules.shop_project import Shop, shop

__all__ = ["ci", "shop"]

pytestmark = pytest.mark.with_features

FILE = """
services: {web: {image: web, network_mode: none, volumes: ['data:/data', 'cache:/cache']}}
volumes: {data: {x-stack: {backups: 1}}, cache: {}}
"""
DRY_RUN = (*PREVIEW, "--dry-run", "--data-from")


def add_backup(tx: Transaction) -> None:
    home = VolumeHome(node_id=MANAGER_ID, node_name="vm", generation=1, keepers=(MANAGER_ID,))
    set_home(tx, "shop_data", home)
    backup = VolumeBackup(volume="shop_data", id="b", generation=1, taken_at=1, same_since=1)
    node = tx.state.node(MANAGER_ID)
    tx.update(replace(node, volumes=(NodeVolume(name="shop_data"),), backups=(backup,)))


async def test_a_dry_run_checks_the_backups(shop: Shop, ci: Pipeline) -> None:
    await shop(*DEPLOY, "shop", file=FILE)
    assert "stack nope not found" in await shop(*DRY_RUN, "nope", "shop-pr", code=1)
    assert "has no backup yet" in await shop(*DRY_RUN, "shop", "shop-pr", code=1)

    await shop.node.store().update(add_backup)
    before = shop.state
    said = await shop(*DRY_RUN, "shop", "shop-pr", code=10)
    assert "the newest backups of shop would fill shop-pr_data" in said
    assert "volume shop-pr_cache gets no data" in said
    assert shop.state is before

    assert "--allow data-from" in await ci(*DRY_RUN, "shop", "shop-pr", code=1)
    await shop(*PREVIEW, "shop-pr")
    assert "shop-pr keeps its data" in await shop(*DRY_RUN, "shop", "shop-pr", code=0)


async def test_a_preview_gets_the_image_that_fits_the_data_of_its_database(
    shop: Shop, ci: Pipeline
) -> None:
    served = f"postgres:16@sha256:{'1' * 64}"
    await shop(*DEPLOY, "shop", file=FILE.replace("image: web", f"image: '{served}'"))
    await shop.node.store().update(add_backup)
    await shop(*PREVIEW, "shop-pr", file=FILE)  # a dry run shows only images that change
    file = FILE.replace("image: web", "image: 'postgres:16'")
    dry_run = ("deploy", "--dry-run", "--preview", "--data-from", "shop", "shop-pr")
    await shop(*dry_run, code=10, file=file)
    assert f"postgres:16@sha256:{'1' * 8}" in shop.out

    path = "/stacks/shop-new?images=true&data-from=shop"
    assert served not in str(await ci.api("GET", path))
    allowed = replace(find_token(shop.state, "ci"), allowed=("data-from=shop",))
    await shop.node.store().update(lambda tx: tx.update(allowed))
    assert served in str(await ci.api("GET", path))
    await ci(*DRY_RUN, "shop", "shop-new", code=10, file=file)
