"""Which backup takes the place of a lost volume, and when the leader may take it by itself."""

import asyncio
import contextlib
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.features.backups.leader import recovery as volume_recovery
from cluster.features.backups.rules.groups import group_of
from cluster.features.backups.rules.plans import note_error
from cluster.features.backups.steps import RestoreBackup
from cluster.features.doctor.findings.services import service_findings
from cluster.locality.homes import forget_home, homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.services.container import Mount
from cluster.model.tasks.explanations import explain
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.model.volumes.volume import NodeVolume
from cluster.model.volumes.volume_recovery import Lease
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from tests.unit.cluster.features.backups.recovery_world import World, database
from tools.support.identities import credentials


@pytest.fixture(autouse=True)
def _without_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volume_recovery, "LOOK_S", 0)


def test_a_waiting_task_names_the_newest_backup_and_its_age_stays_right() -> None:
    world = World()
    world.keep("c", age_s=900)
    offer = (
        "; the newest backup is 4 minutes old, on b, and lacks the writes since"
        " 2023-11-14 22:09:10 UTC: `stack backup restore data` restores it)"
    )
    assert world.reason.endswith(offer)
    assert world.schedule().wake_at == world.clock.now() + 50 * SECOND_NS
    world.clock.advance(3 * 3600)
    assert "is 3 hours old" in world.reason


@pytest.mark.parametrize(
    ("failover_after_s", "outlook"),
    [
        (0, "It waits until that data is back or restored. The newest backup is "),
        (600, "It returns by itself soon after that node has been down for 10 minutes, "),
    ],
)
def test_a_waiting_task_says_when_it_runs_again(failover_after_s: int, outlook: str) -> None:
    [task] = World(failover_after_s=failover_after_s).schedule().update
    assert task.status.reason == "data-restorable"
    cause, next_step = explain(task.status)
    assert cause == "volume data is on a, which is down since 22:13 UTC"
    assert next_step.startswith(outlook)
    assert "`stack backup restore data` restores it" in next_step


def test_the_doctor_names_the_lost_volume_rather_than_an_earlier_failure() -> None:
    world = World()
    now, old = world.clock.now(), world.old_task
    failed = replace(old.status, state=TaskState.FAILED, error="exit 1", timestamp=now)
    ended = replace(old, status=failed, desired_state=TaskState.SHUTDOWN)
    world.store.put(ended)
    assert "exit 1" in next(service_findings(world.store.view(), now)).text
    world.store.put(*world.schedule().update)
    assert "volume data is on a" in next(service_findings(world.store.view(), now)).text


async def test_volumes_of_a_service_are_recovered_together_and_the_old_task_ends() -> None:
    world = World("data", "files")
    assert await world.recover() == {"b"}
    actions = ["recover"] * 2 + ["prepare exchange"] * 2 + ["settle exchange"] * 2
    assert [step[1] for step in world.steps] == actions
    state = world.store.view()
    assert not world.old_task.is_wanted
    assert homes_of(state)["data"].former_nodes == (), "prune must not take what a has"
    assert homes_of(state)["data"].origin == world.node("b").backups[0]


@pytest.mark.parametrize(("taken_on", "old_copies"), [("a", ("c",)), ("c", ())])
async def test_what_a_move_left_stays_an_old_copy_unless_the_backup_is_older(taken_on, old_copies):
    world = World()
    world.keep("b", age_s=10, source=taken_on)
    world.change("c", volumes=(NodeVolume(name="data"),))
    moved = replace(homes_of(world.store.view())["data"], former_nodes=(NodeId("c"),))
    await world.store.update(lambda tx: set_home(tx, "data", moved))
    assert await world.recover() == {"b"}
    assert homes_of(world.store.view())["data"].former_nodes == old_copies


@pytest.mark.parametrize("why", ["which is down", "and is damaged", "which has other data"])
async def test_an_older_backup_is_taken_only_when_its_node_is_named(why: str) -> None:
    world = World()
    world.keep("c", age_s=10, is_damaged="damaged" in why)
    if "down" in why:
        world.mark("c", "down")
    if "other" in why:
        world.change("c", volumes=(NodeVolume(name="data"),))
    assert f"on c, {why}" in world.reason
    with pytest.raises(FailedPrecondition, match=f"{why}.*4 minutes old .* data --from-node b"):
        await world.recover()
    with pytest.raises(FailedPrecondition, match=why):
        await world.recover("c")
    assert await world.recover("b") == {"b"}


async def test_a_backup_of_former_data_is_not_offered() -> None:
    world = World()
    world.keep("b", age_s=10, generation=6)
    assert "backup restore" not in world.reason
    assert "has only backups of earlier data" in world.reason
    with pytest.raises(NotFound, match=r"no backup of its last data.* --from-node b"):
        await world.recover()


@pytest.mark.parametrize("action", ["recover", "prepare exchange"])
async def test_a_node_that_returns_before_the_end_keeps_its_newer_data(action: str) -> None:
    world = World()
    world.on_step = lambda step: step.action == action and world.mark("a", "ready")
    with pytest.raises(FailedPrecondition, match="is not lost: its data is on a"):
        await world.recover()
    home = homes_of(world.store.view())["data"]
    assert (home.node_id, home.hold, home.former_nodes) == ("a", None, ("b",))


async def test_the_old_volume_is_used_by_no_task_and_set_aside_when_its_task_has_ended() -> None:
    world = World()
    await world.recover()
    await world.store.update(lambda tx: forget_home(tx, "data", NodeId("b")))
    world.mark("a", "ready")
    assert "a has volume data as it was before a recovery" in world.reason
    async with world.leading():
        assert ("a", "aside", "data") not in world.steps
        old = world.old_task
        world.store.put(replace(old, status=replace(old.status, state=TaskState.SHUTDOWN)))
        await world.wait(60)
    assert world.steps.count(("a", "aside", "data")) == 1


async def test_setting_aside_is_repeated_until_the_node_has_done_it() -> None:
    def refuse(step: NodeStep) -> None:
        raise FailedPrecondition("volume is in use")

    world = World()
    await world.recover()
    await world.store.update(lambda tx: tx.delete(world.old_task))
    world.mark("a", "ready")
    world.on_step = refuse
    async with world.leading():
        world.on_step = lambda _: None
        for _ in range(3):
            await world.wait(volume_recovery.RETRY_S + 1)
    assert world.steps.count(("a", "aside", "data")) == 2


async def test_the_leader_waits_longer_than_a_lease_and_each_new_one_begins_anew() -> None:
    world = World(failover_after_s=100)
    world.clock.advance(1000)  # it is down for long, by the wall clock
    async with world.leading():
        await world.wait(109)
    async with world.leading():
        await world.wait(109)
        world.mark("a", "ready")  # between two looks
        world.mark("a", "down")
        await world.wait(0)
        await world.wait(109)
        with pytest.raises(Unavailable):
            await world.recover(is_automatic=True)
        assert not world.started
        await world.wait(2)
        assert world.started == ["data"]
        assert await world.recover(is_automatic=True) == {"b"}


async def test_the_time_that_the_old_task_was_started_with_counts() -> None:
    world = World(failover_after_s=100)
    world.store.put(database("data", failover_after_s=10, version=2))
    async with world.leading():
        await world.wait(109)
        assert not world.started
        await world.wait(2)
        assert world.started


@pytest.mark.parametrize(
    "why", ["", "started without", "is not a task", "a release before", "not known"]
)
async def test_no_failover_happens_unless_the_node_has_stopped_the_writers(why: str) -> None:
    world = World(failover_after_s=0 if why in ("", "started without") else 10)
    if why == "started without":
        world.store.put(database("data", failover_after_s=10, version=2))
    elif why == "is not a task":
        world.change("a", volumes=(NodeVolume(name="data", writers=("backup",)),))
    elif why == "a release before":
        world.change("a", description=replace(world.node("a").description, stackd_version="0.5.0"))
    elif why == "not known":
        await world.store.update(lambda tx: tx.delete(world.old_task))
    assert why in world.reason
    async with world.leading():
        await world.wait(10**6)
    assert not world.started


async def test_only_the_home_gets_a_lease_and_not_while_it_counts_as_down() -> None:
    world, asked = World(), Lease(volumes=frozenset({"data"}))
    a, b = (credentials(one, "worker").identity for one in "ab")
    with pytest.raises(Unavailable):
        await world.recovery.lease(a, asked)
    assert await world.recovery.lease(b, asked) == Lease()
    await world.recover()
    world.mark("a", "ready")
    assert await world.recovery.lease(a, asked) == Lease()
    assert (await world.recovery.lease(b, asked)).volumes == asked.volumes


def test_only_failover_after_of_a_policy_replaces_a_task() -> None:
    world = World()
    state, task = world.store.view(), world.old_task
    assert not OutdatedCheck(state, database("data", version=2, every_s=60))(task)
    assert OutdatedCheck(state, database("data", version=2, failover_after_s=60))(task)


async def test_the_waiting_task_says_why_the_leader_has_failed() -> None:
    world = World(failover_after_s=10)
    world.change("b", spec=replace(world.node("b").spec, availability="drain"))
    async with world.leading():
        await world.wait(60)
        with pytest.raises(FailedPrecondition):
            await world.recover(is_automatic=True)
    assert "is retried: b has the backup, but it accepts no tasks" in world.reason


def test_ended_tasks_without_a_lease_do_not_show_that_the_node_has_stopped() -> None:
    world = World()
    old = world.old_task  # its successor was given up and forgotten, and may still run
    ended = replace(old.status, state=TaskState.SHUTDOWN)
    world.store.put(replace(old, status=ended, desired_state=TaskState.SHUTDOWN))
    world.store.put(database("data", failover_after_s=10, version=2))
    assert "there is no automatic failover, as it is not known what runs on a" in world.reason


async def test_a_long_backup_run_that_the_power_cut_has_ended_prevents_no_failover() -> None:
    world = World(failover_after_s=10, every_s=10)
    world.keep("b", age_s=300)
    group = group_of(world.store.view(), "data")
    await world.store.update(lambda tx: note_error(tx, group, "node a went away"))
    async with world.leading():
        await world.wait(3600)
    assert world.started


@pytest.mark.parametrize("age_s", [100, 7 * 86400])
async def test_a_backup_that_was_too_old_through_failures_is_left_to_the_user(age_s: int) -> None:
    world = World(failover_after_s=10, every_s=60)
    world.keep("b", age_s=age_s)
    home = replace(homes_of(world.store.view())["data"], backup_error="the disk has no room")
    await world.store.update(lambda tx: set_home(tx, "data", home))
    async with world.leading():
        await world.wait(3600)
    assert bool(world.started) == (age_s == 100) == ("had been failing" not in world.reason)
    assert await world.recover() == {"b"}


async def assert_left_to_the_user(world: World, why: str) -> None:
    assert f"there is no automatic failover, as {why}" in world.reason
    async with world.leading():
        await world.wait(10**6)
    assert not world.started


def mount_also(world: World, mount: Mount) -> None:
    spec = world.service.spec
    container = spec.task_template.container_spec
    assert container is not None
    container = replace(container, mounts=(*container.mounts, mount))
    template = replace(spec.task_template, container_spec=container)
    world.store.put(replace(world.service, spec=replace(spec, task_template=template)))


async def test_a_drained_node_keeps_its_data_also_when_it_is_active_before_it_is_back() -> None:
    world = World(failover_after_s=10)
    active, old = world.node("a").spec, world.old_task
    world.change("a", spec=replace(active, availability="drain"))
    await assert_left_to_the_user(world, "a is drained")
    ended = replace(old.status, state=TaskState.SHUTDOWN)
    world.store.put(replace(old, status=ended, desired_state=TaskState.SHUTDOWN))
    world.change("a", spec=active)
    await assert_left_to_the_user(world, f"{old.name} was stopped before its node went down")
    assert await world.recover() == {"b"}


@pytest.mark.parametrize(
    ("mount", "why"),
    [
        (Mount(source="logs", target="/logs"), "volume logs has no failover_after"),
        (Mount(type="bind", source="/srv/logs", target="/logs"), "path /srv/logs would stay on a"),
    ],
)
async def test_no_failover_happens_while_other_storage_of_the_service_would_stay_behind(
    mount: Mount, why: str
) -> None:
    world = World(failover_after_s=10)
    world.change("a", volumes=(NodeVolume(name="data"), NodeVolume(name="logs")))
    mount_also(world, mount)
    await assert_left_to_the_user(world, why)
    assert f"`stack volume use {mount.source} b`" in world.plan().notes[-1]


@pytest.mark.parametrize("node", ["b", "c"])
async def test_a_failover_needs_the_other_volumes_on_the_node_with_the_backup(node: str) -> None:
    world = World(failover_after_s=10)
    world.change(node, volumes=(NodeVolume(name="logs"),))
    mount_also(world, Mount(source="logs", target="/logs"))
    async with world.leading():
        await world.wait(60)
        with contextlib.suppress(FailedPrecondition):
            await world.recover(is_automatic=True)
    assert homes_of(world.store.view())["data"].node_id == {"b": "b", "c": "a"}[node]


async def test_a_failover_has_the_node_check_the_paths_that_the_service_only_reads() -> None:
    world, sent = World(failover_after_s=10), list[Any]()
    mount_also(world, Mount(type="bind", source="/srv/db.conf", target="/c", read_only=True))
    world.on_step = sent.append
    async with world.leading():
        await world.wait(60)
        await world.recover(is_automatic=True)
    [restore] = [step for step in sent if isinstance(step, RestoreBackup)]
    assert restore.paths == ("/srv/db.conf",)


@pytest.mark.parametrize("event", ["", "back", "back and down", "newer backup"])
async def test_a_large_backup_is_staged_early_and_used_only_after_the_lease(event: str) -> None:
    world = World(failover_after_s=100)
    world.keep("b", age_s=250, size_bytes=5 * 10**9)
    staged = asyncio.Event()
    # The leader fetches the image while it waits, and the failover makes sure of it.
    until_staged = [("b", "fetch image", ""), ("b", "fetch image", ""), ("b", "recover", "data")]
    world.on_step = lambda step: isinstance(step, RestoreBackup) and staged.set()
    async with world.leading():
        await world.wait(59)
        assert not world.started
        await world.wait(2)
        assert world.started
        recovering = asyncio.ensure_future(world.recover(is_automatic=True))
        await staged.wait()
        await world.wait(48)
        home = homes_of(world.store.view())["data"]
        assert (home.node_id, home.hold, world.steps) == ("a", None, until_staged)
        if event.startswith("back"):
            world.mark("a", "ready")
        if event == "back and down":
            world.mark("a", "down")
        if event == "newer backup":
            world.keep("c", age_s=200)
        await world.wait(2)
        if not event:
            assert await recovering == {"b"}
            return
        with pytest.raises(Unavailable, match="meanwhile"):
            await recovering
    home = homes_of(world.store.view())["data"]
    assert (home.node_id, world.steps) == ("a", until_staged)
    assert bool(home.failover_error) == (event != "back")
