"""Default backups go with their data, get in nobody's way, and cause no warning."""

import asyncio
from functools import partial

import pytest
from msgspec.structs import replace

from cluster.commands.guard.empty_volumes import empty_volumes
from cluster.commands.guard.service_change import ServiceChange
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.rules import discards
from cluster.features.backups.rules.groups import group_of, groups_of
from cluster.features.backups.rules.shrinking import shrink_warning
from cluster.features.backups.stale_findings import stale_findings
from cluster.locality.homes import forget_home, hold_volume, homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.volumes.offsite import Destination, Offsite, Saved
from cluster.model.volumes.volume import VolumeHold, VolumeHome
from cluster.runtime.clock import SystemClock
from cluster.store.backup_pins import pins_in
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import Lab
from tests.unit.cluster.features.backups.default_site import PLAIN, STRICT, DefaultSite, service

pytestmark = [pytest.mark.slow, needs_root]

A = NodeId("a")


@pytest.fixture
def names() -> tuple[str, ...]:
    return ("data",)


@pytest.fixture
def size_bytes() -> int:
    return 100


@pytest.fixture
async def site(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> DefaultSite:
    monkeypatch.setattr(lab.volumes, "leading", lambda: None)  # no test begins a job
    site = DefaultSite(lab)
    await site.deploy(service("db", data=PLAIN))
    return site


async def remove_volume(site: DefaultSite) -> None:
    await site.lab.volumes.remove("data", site.state.node(A))


async def backups_after_tidying(site: DefaultSite) -> int:
    await site.lab.store.update(discards.tidy)
    await site.lab.runs.removals.expire(SystemClock().now())
    await site.lab.report()
    return len(site.lab.backups())


def is_deployment_refused(site: DefaultSite) -> bool:
    tx = Transaction(site.state, SystemClock().now())
    tx.create(service("db", data=PLAIN))
    change = ServiceChange(site.state, tx.state, "shop", names=("db",))
    return any("although it has" in loss.text for loss in empty_volumes(change))


def warnings(site: DefaultSite) -> list[str]:
    return [one.text for one in stale_findings(site.state, SystemClock().now())]


@pytest.mark.parametrize("is_restored", [False, True])
async def test_default_backups_go_with_the_volume_and_not_with_the_stack(
    site: DefaultSite, is_restored: bool
) -> None:
    await site.back_up_for_release()
    if is_restored:
        await site.lab.restore(site.lab.plan(site.lab.backups()[0][1].id))
    await site.remove_stack()
    assert await backups_after_tidying(site) == 1
    assert not warnings(site)
    await remove_volume(site)
    assert not is_deployment_refused(site)
    assert not warnings(site)
    assert await backups_after_tidying(site) == 0
    assert not pins_in(site.state)


async def test_default_snapshots_do_not_keep_a_removed_volume_from_starting_empty(
    site: DefaultSite,
) -> None:
    assert await site.lab.back_up() == ""
    await site.remove_stack()
    there = Destination(url="/backups", password="a password")
    offsite = Offsite(destination=there, key="", line=1, keep={}, saved={"data": Saved(at=1)})
    site.lab.store.put(replace(site.state.cluster, offsite=offsite))
    await remove_volume(site)
    assert not is_deployment_refused(site)


@pytest.mark.parametrize("reason", ["policy", "manual", "vanished", "lost"])
async def test_other_backups_outlive_the_volume(site: DefaultSite, reason: str) -> None:
    lab = site.lab
    if reason == "policy":
        await site.deploy(service("db", data=STRICT))
    if reason == "manual":
        await site.reporting(lab.control._pinned_runs.run_manual(["data"], None, silent))
    else:
        assert await lab.back_up() == ""
    await site.remove_stack()
    if reason == "vanished":
        home = replace(homes_of(site.state)["data"], has_vanished=True)
        await lab.store.update(partial(set_home, name="data", home=home))
    if reason == "lost":
        await lab.store.update(partial(forget_home, name="data", node_id=A))
    else:
        await remove_volume(site)
    assert await backups_after_tidying(site) == 1
    assert is_deployment_refused(site)


async def test_a_deployed_stack_can_roll_back_to_a_volume_that_it_has_renewed(
    site: DefaultSite,
) -> None:
    await site.back_up_for_release()
    await remove_volume(site)
    assert await backups_after_tidying(site) == 1
    assert site.pinned == ["data"]

    await site.remove_stack()
    other = VolumeHome(node_id=A, node_name="a", has_default_backups=True)
    await site.lab.store.update(lambda tx: discards.note_removal(tx, "other", other))
    assert await backups_after_tidying(site) == 0


async def test_backups_0_removes_default_backups_unless_they_are_all_that_is_left(
    site: DefaultSite,
) -> None:
    await site.back_up_for_release()
    await site.deploy(service("db", data=BackupPolicy(is_off=True)))
    site.set_nodes("a", "down")
    assert await backups_after_tidying(site) == 1
    site.set_nodes("a", "ready")
    assert discards.has_work(site.state)
    assert not warnings(site)
    assert await backups_after_tidying(site) == 0
    assert not discards.has_work(site.state)


@pytest.mark.parametrize("databases", [(), (".",)])
async def test_only_a_database_is_warned_of_when_it_becomes_empty(
    site: DefaultSite, databases: tuple[str, ...]
) -> None:
    lab = site.lab
    home = replace(homes_of(site.state)["data"], databases=databases)
    await lab.store.update(partial(set_home, name="data", home=home))
    assert await lab.back_up() == ""
    (lab.a.data("data") / "file").unlink()
    assert await lab.back_up() == ""
    assert len(lab.regular_backups()) == 2
    assert bool(shrink_warning(site.state, group_of(site.state, "data"), "data")) == bool(databases)


@pytest.mark.parametrize("command", ["volume rm", "down", "move", "restore"])
async def test_a_scheduled_default_run_gives_way(
    site: DefaultSite, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    lab = site.lab
    assert await lab.back_up() == ""
    has_begun = asyncio.Event()

    async def copy_for_hours(*_: object, **__: object) -> None:
        has_begun.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(lab.runs.freezer, "describe", copy_for_hours)
    run = asyncio.ensure_future(lab.runs._run_due(groups_of(site.state)))
    await has_begun.wait()
    async with asyncio.timeout(30):
        if command == "volume rm":
            await remove_volume(site)
        elif command == "down":
            await site.remove_stack()
        elif command == "move":
            hold = VolumeHold(id="move", reason="is being moved")
            await lab.store.update(lambda tx: hold_volume(tx, "data", site.state.node(A), hold))
        else:
            await lab.restore(lab.plan(lab.backups()[0][1].id))
        await run
    assert not any(home.backup_error for home in homes_of(site.state).values())
