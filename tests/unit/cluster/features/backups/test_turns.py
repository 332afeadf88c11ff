"""One owner of stacks fills its share of each queue, and the work of another goes on."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Coroutine
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups import steps
from cluster.features.backups.findings import backup_findings, restore_test_findings
from cluster.features.backups.leader import restore_tests
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.turns import Queue, Turns
from cluster.features.backups.rules import offsite, plans
from cluster.features.backups.rules.groups import owner_of
from cluster.features.volumes.node import local_volumes
from cluster.features.volumes.node.handlers import plain, streaming
from cluster.features.volumes.steps import Clean
from cluster.locality.homes import homes_of
from cluster.model.messages.node_step import NodeStep
from cluster.model.messages.restore_test import RestoreTestResult
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.token import READ_ONLY, DeployToken
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Destination, Offsite
from cluster.runtime.clock import SystemClock
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.memory_store import MemoryStore
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import Lab
from tools.support.builders import make_cluster, make_service

PREVIEWS = tuple(f"pr-{number}_data" for number in range(9))
SHOP = "shop_data"
HANGING = {"dump": ("hang",), "restore": ("cat",)}
Start = Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]


def deploy(store: MemoryStore, *names: str, **policy: Any) -> None:
    """Give each volume a service in the stack that its name begins with."""
    for name in names:
        options = VolumeOptions(labels=BackupPolicy(**policy).labels())
        mount, service = Mount(source=name, target="/d", volume_options=options), make_service(name)
        container = ContainerSpec(image="db", mounts=(mount,))
        template = replace(service.spec.task_template, container_spec=container)
        labels = {NAMESPACE_LABEL: name.partition("_")[0]}
        store.put(
            replace(service, spec=replace(service.spec, task_template=template, labels=labels))
        )


def add_token(store: MemoryStore, name: str, pattern: str, *allowed: str) -> None:
    meta = make_cluster().meta
    store.put(
        DeployToken(id=name, meta=meta, name=name, digest="", stacks=(pattern,), allowed=allowed)
    )


async def until(is_done: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while not is_done():
            await asyncio.sleep(0.01)


async def hang(*_: object, **__: object) -> None:
    await asyncio.Event().wait()


def start_quickly(queue: Queue) -> None:
    queue._limits = queue._limits._replace(start_s=0.1)


async def hold(queue: Queue, name: str) -> None:
    async with queue.turn([name]):
        await hang()


def in_two_days() -> Timestamp:
    return Timestamp(SystemClock().now() + 48 * 3600 * SECOND_NS)


def advice(lab: Lab, name: str) -> str:
    found = backup_findings(lab.store.view(), in_two_days(), lab.runs.turns.backup_delay)
    return next(one.remedy for one in found if name in one.text)


@pytest.fixture
def names() -> tuple[str, ...]:
    return (*PREVIEWS, SHOP)


@pytest.fixture
def size_bytes() -> int:
    return 10


@pytest.fixture
def lab(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> Lab:
    """The token ci deploys the previews, and no dump ends."""
    lab.store.put(make_service("db"))  # without the volumes
    add_token(lab.store, "ci", "pr-*")
    monkeypatch.setattr(plans, "dumping_task", lambda *_: "task")
    lab.a.steps.handle(plain(steps.Dump, hang))
    return lab


@pytest.fixture
async def start() -> AsyncIterator[Start]:
    """Runs work until the test ends."""
    tasks: list[asyncio.Task[None]] = []
    yield lambda work: tasks.append(asyncio.ensure_future(work)) or tasks[-1]
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


def test_stacks_have_one_owner_if_the_same_tokens_deploy_them() -> None:
    store = MemoryStore()
    deploy(store, *PREVIEWS, SHOP, backups=1)
    add_token(store, "ci", "pr-*")
    add_token(store, "wall", "*", READ_ONLY)
    assert owner_of(store.view(), SHOP) == "stack shop"
    add_token(store, "all", "*")
    assert {owner_of(store.view(), name) for name in PREVIEWS} == {"deploy token all and ci"}
    assert owner_of(store.view(), SHOP) == "deploy token all"


@pytest.mark.parametrize(
    ("kind", "share", "total"),
    [
        ("runs", 4, 8),
        ("transfers", 4, 8),
        ("offsite_runs", 2, 4),
        ("uploads", 2, 4),
        ("reads", 1, 2),
        ("failovers", 6, 12),
    ],
)
async def test_a_full_queue_gives_its_next_turn_to_the_owner_without_one(
    start: Start, kind: str, share: int, total: int
) -> None:
    store, others = MemoryStore(), [f"blog_{number}" for number in range(9)]
    deploy(store, *PREVIEWS, *others, SHOP, backups=1)
    add_token(store, "ci", "pr-*")
    queue = getattr(Turns(store), kind)
    tasks = [start(hold(queue, name)) for name in (*PREVIEWS * 111, *others, SHOP)]
    await asyncio.sleep(0)
    assert sum(map(queue.has_turn, PREVIEWS)) == sum(map(queue.has_turn, others)) == share
    assert f"deploy token ci is limited to {share} " in queue.wait_of(PREVIEWS[-1])
    assert "waits for pr-0_data of deploy token ci, " in queue.wait_of(SHOP)
    assert f"of stack blog, as the cluster is limited to {total} " in queue.wait_of(SHOP)
    tasks[0].cancel()
    await asyncio.sleep(0)
    assert queue.has_turn(SHOP)

    for task in tasks:  # the term ends, and some get a turn that they never use
        task.cancel()
    await asyncio.wait(tasks)
    assert all(task.cancelled() for task in tasks)
    assert (queue._waiting, queue._running, queue._counted) == ({}, [], [])


@needs_root
async def test_hanging_dumps_of_a_token_stop_no_other_backup(lab: Lab, start: Start) -> None:
    deploy(lab.store, *PREVIEWS, backups=1, **HANGING)
    for term in (1, 2):
        leading = start(lab.runs.run())
        await until(lambda term=term: lab.a.actions.count("dump") >= 4 * term)
        if term == 1:
            leading.cancel()
            await asyncio.wait([leading])
    deploy(lab.store, SHOP, backups=1)
    await asyncio.wait_for(lab.run_now(SHOP), 60)
    assert lab.backups(SHOP)
    assert lab.a.actions.count("dump") == 8
    assert advice(lab, PREVIEWS[0]).startswith("the dump of pr-0_data still runs")
    assert "pr-3_data, as deploy token ci is limited to 4 backup runs" in advice(lab, PREVIEWS[8])
    start(lab.runs.run_now([PREVIEWS[8]], lab.said.append))
    await until(lambda: lab.said[-1] == advice(lab, PREVIEWS[8]))

    begun: list[NodeStep] = []
    lab.a.before = begun.append
    deploy(lab.store, PREVIEWS[0], PREVIEWS[4], backups=1, dump=("another",), restore=("cat",))
    await until(lambda: lab.a.actions.count("dump") > 8)
    dump = next(one for one in begun if isinstance(one, steps.Dump))
    assert (dump.volume, dump.command) == (PREVIEWS[4], ("another",))


@needs_root
async def test_hanging_dumps_of_many_owners_hold_no_turn(lab: Lab, start: Start) -> None:
    add_token(lab.store, "ci", "none")
    deploy(lab.store, *PREVIEWS, backups=1, **HANGING)
    deploy(lab.store, SHOP, backups=1)
    start_quickly(lab.runs.turns.runs)
    start(lab.runs.run())
    await until(
        lambda: lab.a.actions.count("dump") == 9 and "publish" in lab.b.actions + lab.c.actions
    )


@needs_root
async def test_a_backup_that_has_waited_goes_where_it_may_go_by_then(
    lab: Lab, start: Start
) -> None:
    add_token(lab.store, "ci", "none")
    deploy(lab.store, *PREVIEWS, SHOP, backups=1)
    holders = [start(hold(lab.runs.turns.transfers, name)) for name in PREVIEWS[:8]]
    running = start(lab.run_now(SHOP))
    await until(lambda: lab.said)
    assert (
        advice(lab, SHOP)
        == f"{lab.said[0]}: raise x-stack.every of those volumes, or `stack backup rate`"
    )
    assert not lab.a.actions
    node = lab.store.view().node("b")
    lab.store.put(replace(node, spec=replace(node.spec, availability="drain")))
    holders[0].cancel()
    await running
    assert [node for node, _ in lab.backups(SHOP)] == ["c"]


@needs_root
async def test_hanging_dumps_of_a_token_stop_no_other_off_site_backup(
    lab: Lab, start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    destination = Destination(url=str(tmp_path), password="long enough")
    setting = Offsite(destination=destination, key="k", line=1, keep={})
    await lab.store.update(lambda tx: offsite.write_offsite(tx, setting))
    deploy(lab.store, *PREVIEWS, offsite=True, **HANGING)
    deploy(lab.store, SHOP, offsite=True)
    saver = OffsiteBackups(
        lab.store, lab.requests, Mock(), lab.control, Mock(), Mock(), SystemClock()
    )
    for name in ("admit_nodes", "carry_out"):  # they need restic
        monkeypatch.setattr(lab.repositories, name, AsyncMock())
    monkeypatch.setattr(saver._deletions, "forget", AsyncMock())
    start(saver.save_now([], lab.said.append))
    await until(lambda: SHOP in offsite.the_offsite(lab.store.view()).saved)
    assert not offsite.the_offsite(lab.store.view()).saved[SHOP].error
    assert not any(map(lab.runs.turns.uploads.has_turn, PREVIEWS))
    wait = "pr-2_data waits for pr-0_data, pr-1_data, as deploy token ci is limited to 2 off-site"
    assert any(one.startswith(wait) for one in lab.said)
    assert advice(lab, PREVIEWS[2]).startswith(wait)
    await saver._note(setting, PREVIEWS[:1], error="it has failed")
    assert advice(lab, PREVIEWS[0]).startswith("it has failed; the dump of pr-0_data still runs")


@needs_root
@pytest.mark.slow
async def test_a_hanging_restore_test_has_its_node_to_itself_until_its_time_limit(
    lab: Lab, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run_test(_: object, data: AsyncIterator[bytes], __: object) -> RestoreTestResult:
        if SHOP.encode() not in b"".join([part async for part in data]):
            await hang()
        return RestoreTestResult(reached="healthy")

    first, second = PREVIEWS[:2]
    for name in (first, second, SHOP):
        deploy(lab.store, name, backups=1)
        await lab.run_now(name)
    for node in (lab.b, lab.c):
        node.steps.handle(plain(steps.VerifyChecksums, AsyncMock(return_value="")))
        node.steps.handle(streaming(steps.RunRestoreTest, run_test))
    clock = Mock(now=in_two_days, monotonic_s=lambda: 0)
    tests = restore_tests.RestoreTests(lab.store, lab.requests, lab.runs, clock, lab.new_id)
    monkeypatch.setattr(restore_tests, "LOOK_EVERY_S", 0.05)
    start_quickly(lab.runs.turns.nightly_tests)
    leading = start(tests.run())
    await until(lambda: "as node b" in lab.runs.turns.test_delay(SHOP))
    assert lab.runs.turns.test_delay(SHOP) == (
        f"{SHOP} waits for {first} of deploy token ci, as node b is limited to 1 restore test"
        " at a time"
    )
    async with lab.runs.turns.tests_on(lab.store.view().node("c")).turn([SHOP]):
        assert homes_of(lab.store.view())[SHOP].restore_test is None
    found = restore_test_findings(lab.store.view(), in_two_days(), lab.runs.turns.test_delay)
    assert next(found).remedy.startswith("it still runs")
    assert next(found).remedy.startswith(f"{second} waits for {first}, as deploy token ci")

    monkeypatch.setattr(restore_tests, "time_limit_s", lambda _: 0.2)
    asked = start(tests.verify(second, lab.said.append))
    await until(lambda: lab.said[-1].startswith(f"{second} waits for {first}"))
    leading.cancel()
    with pytest.raises(FailedPrecondition, match="did not finish within"):
        await asked
    assert "did not finish" in homes_of(lab.store.view())[second].restore_test.error
    monkeypatch.setattr(restore_tests, "time_limit_s", lambda _: 60)
    await tests.verify(SHOP, lab.said.append)
    assert lab.said[-1].startswith("verified")


async def test_the_failovers_of_a_token_leave_room_for_another(lab: Lab, start: Start) -> None:
    deploy(lab.store, *PREVIEWS, SHOP, backups=1)
    volumes = Mock(loops=[], start=lambda _, work: start(work(lab.said.append)))
    control = BackupControl(lab.store, lab.requests, volumes, Mock(), SystemClock(), lab.new_id)
    control.recovery.fail_over = recover = AsyncMock(side_effect=hang)
    for name in (*PREVIEWS, SHOP):
        control._fail_over(name)
    await asyncio.sleep(0)
    assert [call.args[0][0] for call in recover.call_args_list] == [*PREVIEWS[:6], SHOP]


async def test_a_node_that_removes_a_huge_tree_still_stages_other_volumes(
    lab: Lab, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_begun, may_end = threading.Event(), threading.Event()
    monkeypatch.setattr(local_volumes, "remove_tree", lambda _: has_begun.set() or may_end.wait())
    lab.a.data(PREVIEWS[0]).with_name(".stackyard-received-old").mkdir()

    async def stage(name: str) -> None:
        await lab.a.steps.carry_out(Clean(volume=name, transfer_id="new"), Mock(), Mock())

    try:
        start(stage(PREVIEWS[0]))
        await until(has_begun.is_set)
        await asyncio.wait_for(stage(SHOP), 30)
    finally:
        may_end.set()
