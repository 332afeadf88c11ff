"""When commands advise a rollback with data, and what the leader records for one.

The command talks to a real API server, whose cluster is in memory. Each test plays the nodes.
"""

import asyncio
from collections.abc import Callable
from functools import partial

import pytest
from msgspec.structs import replace

from cluster.features.backups.leader.pinned_runs import PinnedRuns
from cluster.features.backups.rules import pins
from cluster.features.backups.rules.deployments import STEADY_NS
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.backup_pin import BackupPin, Occasion
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.backup_pins import pins_in
from tests.support.manual_clock import START, ManualClock
from tests.unit.stack.cli.released_shop import DEPLOY, Shop, shop
from tools.support.builders import counting_ids, make_node

__all__ = ["shop"]

ADVICE = "`stack rollback shop 1 --with-data` brings back revision 1"
TAKEN_AT = Timestamp(START - 1)


def report_backups(shop: Shop) -> None:
    """Let a node report the pinned backup."""
    backups = [VolumeBackup(volume="shop_data", id="pinned", generation=99, taken_at=TAKEN_AT)]
    shop.node.memory.put(replace(make_node("keeper"), backups=tuple(backups)))


async def release(shop: Shop, occasion: Occasion = "deploy") -> None:
    """Deploy revision 1, pin a backup for it, and deploy revision 2 without waiting."""
    await shop.start(web={"image": "i"})
    store = shop.node.store()
    [revision] = store.view().revisions_of("shop")
    pin = BackupPin(id="pin", occasion=occasion, made_at=TAKEN_AT, until=START, stack="shop")
    await store.update(lambda tx: pins.pin_volumes(tx, pin, ["shop_data"], TAKEN_AT))
    await store.update(lambda tx: pins.complete_pin(tx, pin.id, revision.id))
    report_backups(shop)
    await shop.start(web={"image": "i:2"})


async def lead_until(shop: Shop, is_reached: Callable[[], bool]) -> None:
    """Let the leader look after the pins, some time after the newest revision."""
    store = shop.node.store()
    newest = store.view().revisions_of("shop")[-1]
    clock = ManualClock()
    clock.advance((max(newest.meta.created_at - START, 0) + 2 * STEADY_NS) / 1e9)
    looking = asyncio.ensure_future(PinnedRuns(store, None, clock, counting_ids()).run())
    try:
        async with asyncio.timeout(30):
            while not is_reached():
                await asyncio.sleep(0.01)
    finally:
        looking.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("command", [DEPLOY, ("wait", "--stable", "0")])
@pytest.mark.parametrize("since", ["nothing", "success", "a deployment", "a rollback with data"])
async def test_each_wait_for_a_failed_release_names_the_rollback_with_its_data(
    shop: Shop, command: tuple[str, ...], since: str
) -> None:
    await release(shop, "rollback" if since == "a rollback with data" else "deploy")
    if since == "success":
        await shop.node.store().update(partial(pins.note_success, pin_id="pin"))
    if since == "a deployment":
        await shop.start(web={"image": "i:3"})
    shop.put_task("web", "web", state=TaskState.STARTING)
    said = await shop.stack(*command, "--timeout", "0.1", code=5)
    assert said.count(ADVICE) == (since in ("nothing", "a deployment"))
    assert ("before the earlier deployment of" in said) == (since == "a deployment")


async def test_the_leader_records_that_a_release_has_succeeded(shop: Shop) -> None:
    await release(shop)
    store = shop.node.store()
    web = store.view().service_by_name("shop_web")
    shop.node.memory.put(replace(web, meta=replace(web.meta, updated_at=START), update_status=None))
    await lead_until(shop, lambda: pins_in(store.view())[0].has_succeeded)
