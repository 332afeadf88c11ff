"""The default policy backs up data before a release, and never keeps that from going on."""

import asyncio
import shutil
from functools import partial

import pytest

from cluster.errors import FailedPrecondition
from cluster.features.backups.leader import release_backups, resting_backups
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.rules import data_rollbacks, deployments, pauses
from cluster.features.backups.rules.groups import group_of
from cluster.model.ids import NodeId
from cluster.runtime.clock import SystemClock
from cluster.store.backup_pins import pins_in
from stack.engine_api.backup_policy import BackupPolicy
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import Lab
from tests.unit.cluster.features.backups.default_site import PLAIN, STRICT, DefaultSite, service

pytestmark = [pytest.mark.slow, needs_root]


@pytest.fixture
def size_bytes() -> int:
    return 100


@pytest.fixture
async def site(lab: Lab) -> DefaultSite:
    site = DefaultSite(lab)
    await site.deploy(service("db", data=PLAIN), service("web", logs=PLAIN))
    return site


def check_rollback(site: DefaultSite) -> None:
    target = data_rollbacks.choose_target(site.state, "shop", 0, SystemClock().now())
    data_rollbacks.check_is_whole(site.state, target)
    assert [part.volume for part in data_rollbacks.parts_of(site.state, target.pin)] == site.pinned


def stall(site: DefaultSite, monkeypatch: pytest.MonkeyPatch, name: str) -> list[str]:
    """Let a volume be too large to be copied in time; return the attempts at it."""
    attempts = []
    describe = site.lab.runs.freezer.describe

    async def slowly(source: object, volume: str, *arguments: str, **options: bool) -> object:
        if volume == name:
            attempts.append(volume)
            await asyncio.Event().wait()
        return await describe(source, volume, *arguments, **options)

    monkeypatch.setattr(site.lab.runs.freezer, "describe", slowly)
    monkeypatch.setattr(release_backups, "ATTEMPT_S", 3.0)
    monkeypatch.setattr(resting_backups, "STACK_DOWN_S", 3.0)
    return attempts


@pytest.mark.parametrize(("down", "keepers"), [("", {"b", "c"}), ("bc", {"a"})])
async def test_a_plain_stack_is_pinned_at_one_moment(
    site: DefaultSite, down: str, keepers: set[str]
) -> None:
    site.set_nodes(down, "down")
    await site.back_up_for_release()
    [pin] = pins_in(site.state)
    assert site.pinned == ["data", "logs"]
    assert len(set(pin.moments.values())) == 1
    assert {node for node, _ in site.lab.backups()} <= keepers
    assert not site.warnings
    check_rollback(site)


async def test_a_release_goes_on_while_the_node_of_the_data_is_down(site: DefaultSite) -> None:
    site.set_nodes("a", "down")
    await site.back_up_for_release()
    assert site.warnings
    assert all("without a backup of" in line and "down" in line for line in site.warnings)
    assert not pins_in(site.state)


async def test_a_large_volume_holds_up_one_release_briefly_and_spoils_no_other_backup(
    site: DefaultSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts = stall(site, monkeypatch, "logs")
    # The small volume must be copied in that time, also on a machine that is busy.
    monkeypatch.setattr(release_backups, "ATTEMPT_S", 10.0)
    for _ in range(2):
        await site.back_up_for_release()
        [warning] = site.warnings
        assert "without a backup of logs: it takes too long" in warning
        assert site.pinned == ["data"]
        assert len(attempts) == 2
    with pytest.raises(FailedPrecondition, match=r"has no backup of logs.*--partial"):
        check_rollback(site)


async def test_a_release_does_not_wait_long_for_another_run(
    site: DefaultSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(release_backups, "ATTEMPT_S", 0.05)
    async with site.lab.runs.suspended(["data", "logs"], silent):
        await site.back_up_for_release()
    [warning] = site.warnings
    assert "without a backup of data, logs" in warning


async def test_a_pause_that_has_timed_out_is_not_tried_again(site: DefaultSite) -> None:
    pause = pauses.timed_out(None, NodeId("a"), 5, SystemClock().now())
    note = partial(pauses.note_pause, group=group_of(site.state, "logs"), pause=pause)
    await site.lab.store.update(note)
    await site.back_up_for_release()
    [warning] = site.warnings
    assert "without a backup of logs: its containers would be paused" in warning
    assert not site.lab.backups("logs")
    assert site.pinned == ["data"]


@pytest.mark.parametrize("is_one_service", [True, False])
@pytest.mark.parametrize("trouble", ["is gone", "is large"])
async def test_only_a_volume_with_before_deploy_fails_a_release(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, tmp_path, trouble: str, is_one_service: bool
) -> None:
    site = DefaultSite(lab)
    if is_one_service:
        await site.deploy(service("db", data=STRICT, logs=PLAIN))
    else:
        await site.deploy(service("db", data=STRICT), service("web", logs=PLAIN))
    if trouble == "is large":
        stall(site, monkeypatch, "logs")
    else:
        shutil.rmtree(lab.a.data("logs").parent)
    await site.back_up_for_release("data")
    assert site.pinned == ["data"]
    assert "without a backup of logs" in site.warnings[-1]

    earlier = pins_in(site.state)
    lab.a.data("data").parent.rename(tmp_path / "gone")  # at once, as a run may write its mirror
    with pytest.raises(FailedPrecondition, match="the backup of volume data failed"):
        await site.back_up_for_release("data")
    assert pins_in(site.state) == earlier


async def test_a_backup_after_the_next_deployment_is_not_pinned(site: DefaultSite) -> None:
    async with site.lab.runs.suspended(["data"], silent):
        waiting = asyncio.ensure_future(site.back_up_for_release())
        await asyncio.sleep(0.05)
        await site.deploy(service("db", "v2", data=PLAIN))
    await waiting
    assert not pins_in(site.state)


async def test_a_removed_stack_stays_down_only_briefly_for_its_default_backups(
    site: DefaultSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.remove_stack()
    assert deployments.has_run_images(site.state, "shop", ["v1"])
    assert not deployments.has_run_images(site.state, "shop", ["v1", "v2"])
    default = deployments.default_volumes(site.state, "shop")
    stall(site, monkeypatch, "logs")
    resting = site.lab.control.resting
    await site.reporting(resting.back_up_removed("shop", [], [], site.lab.said.append, default))
    assert site.warnings == ["warning: deploying without a backup of logs: it takes too long"]
    assert site.pinned == ["data"]


async def test_volumes_with_keys_of_their_own_get_no_default_backup(site: DefaultSite) -> None:
    off = BackupPolicy(is_off=True)
    await site.deploy(service("db", data=BackupPolicy(backups=1)), service("web", logs=off))
    assert not deployments.default_volumes(site.state, "shop")
    await site.remove_stack()
    assert not deployments.default_volumes(site.state, "shop")
