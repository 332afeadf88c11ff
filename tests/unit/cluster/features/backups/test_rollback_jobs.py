"""The leader rolls a stack back with its data, on real files, connections and small disks."""

import asyncio
import contextlib
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api.guarded_store import GuardedStore
from cluster.commands.deployments.rollbacks import roll_back_stack
from cluster.commands.services import drop_services
from cluster.commands.stack_revisions import archive_if_empty, record_revision
from cluster.engine.delivery_records import record_beside
from cluster.errors import ClusterError, DiskFull, FailedPrecondition
from cluster.features.backups.leader.rollbacks import RollbackOrder
from cluster.features.backups.restore_steps import MeasureRoom
from cluster.features.backups.rules import data_rollbacks, pins, rollback_stops
from cluster.features.backups.rules.restore_plan import USUAL_OPTIONS
from cluster.features.backups.rules.undo import plan_undo
from cluster.features.volumes.asides import asides_on, expired_asides
from cluster.features.volumes.leader.cancellation import Cancellation, of_job
from cluster.features.volumes.node.files import room_at
from cluster.features.volumes.node.handlers import plain
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.messages.diagnosis import Finding
from cluster.model.services.service import Service, UpdateConfig
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.backup_pin import BackupPin, DataRollback
from cluster.model.volumes.room import MIN_RESERVE_BYTES
from cluster.store.backup_pins import data_rollback_of, pins_in
from cluster.store.transaction import Transaction
from stack.engine_api.volume_markers import RECORD_FILE
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB
from tests.unit.cluster.executor.path_volumes import deliver
from tests.unit.cluster.features.backups.backup_lab import Lab
from tests.unit.cluster.features.backups.stack_lab import report_volumes, stack_service
from tools.support.builders import make_task

pytestmark = [pytest.mark.slow, needs_root]


class Site:
    """The stack "shop": revision 1 has a backup of the text "good", and revision 2 writes "bad"."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.file = lab.a.data("data") / "text"

    @property
    def db(self) -> Service:
        return self.lab.store.view().service_by_name("db")

    @property
    def state(self) -> tuple[str, str]:
        """The release that is to run, and its data."""
        [release] = self.db.spec.task_template.container.env
        return "stopped" if self.db.spec.is_stopped else release, self.file.read_text()

    @property
    def asides(self) -> list[Path]:
        return list(self.lab.a.engine.root.glob("*-aside-*"))

    async def deploy(self, release: str) -> None:
        service = stack_service("db", "data", release)
        spec = replace(service.spec, update_config=UpdateConfig(failure_action="rollback"))
        self.lab.store.put(replace(service, spec=spec))
        record = partial(record_revision, name="shop", new_id=self.lab.new_id)
        await self.lab.store.update(partial(record, message="", author=""))

    async def release(self) -> None:
        lab = self.lab
        await self.deploy("V=1")
        self.file.write_text("good")
        assert await lab.back_up() == ""
        [(_, backup)] = lab.backups()
        [revision] = lab.store.view().revisions_of("shop")
        pin = BackupPin(id="pin", occasion="deploy", made_at=0, until=0, stack="shop")
        await lab.store.update(lambda tx: pins.pin_volumes(tx, pin, ["data"], backup.taken_at))
        await lab.store.update(lambda tx: pins.complete_pin(tx, "pin", revision.id))
        await self.deploy("V=2")
        self.file.write_text("bad")

    async def interrupt_rollback(self) -> None:
        """Store what a client left that had backed revision 2 up, and half restored revision 1."""
        lab = self.lab
        assert await lab.back_up() == ""
        taken_at = max(backup.taken_at for _, backup in lab.backups())
        left = lab.store.view().revisions_of("shop")[-1]

        def work(tx: Transaction) -> None:
            undo = BackupPin(id="undo", occasion="rollback", made_at=1, until=0, stack="shop")
            pins.pin_volumes(tx, undo, ["data"], taken_at)
            pins.complete_pin(tx, undo.id, left.id)
            pins.note_success(tx, undo.id)
            rollback_stops.stop_next(tx, "shop")
            begun = DataRollback(
                left_revision=2, pin_id="pin", undo_pin_id="undo", restore_version=tx.revision
            )
            tx.update(replace(tx.state.stack_by_name("shop"), data_rollback=begun))

        await lab.store.update(work)
        self.file.write_text("half")

    @property
    def findings(self) -> list[Finding]:
        return list(data_rollbacks.interrupted_findings(self.lab.store.view(), Timestamp(0)))

    def target(self, number: int) -> data_rollbacks.Target:
        return data_rollbacks.choose_target(self.lab.store.view(), "shop", number, Timestamp(0))

    async def roll_back(self, number: int, report: Callable[[str], None] = print) -> None:
        lab = self.lab
        order = RollbackOrder(
            self.target(number),
            lab.store.view().revisions_of("shop")[-1],
            lambda tx: roll_back_stack(tx, "shop", number, lab.new_id, author="", lease=""),
            GuardedStore(lab.store, CLUSTER_ITSELF, "stack rollback", None, None),
            data_rollbacks.undo_state(lab.store.view(), "shop", self.target(number)),
        )
        await lab.control.rollbacks.roll_back(order, report)


@contextlib.asynccontextmanager
async def beside(work: Coroutine[Any, Any, None]) -> AsyncIterator[asyncio.Task[None]]:
    task = asyncio.ensure_future(work)
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while not holds():
            await asyncio.sleep(0.01)


@pytest.fixture
def names() -> tuple[str, ...]:
    return ("data",)


@pytest.fixture
async def site(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    async def report() -> None:
        while True:
            await lab.report()
            await report_volumes(lab)
            await asyncio.sleep(0.1)

    monkeypatch.setattr("cluster.features.volumes.leader.transfers.REPORTING_S", 30)
    monkeypatch.setattr("cluster.features.backups.leader.resting_backups.LOOK_EVERY_S", 0.01)
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)  # no power fails here
    async with beside(report()):
        yield Site(lab)


@pytest.fixture
def small_disk(lab: Lab, size_bytes: int, tmp_path: Path) -> Iterator[Path]:
    """Node a has room for its data two and a half times."""
    root = lab.a.engine.root
    saved = root.rename(tmp_path / "saved")
    root.mkdir()
    size = f"-osize={MIN_RESERVE_BYTES + size_bytes * 5 // 2}"
    subprocess.run(("mount", "-t", "tmpfs", size, "disk", root), check=True)
    try:
        shutil.copytree(saved, root, dirs_exist_ok=True)
        yield root
    finally:
        subprocess.run(("umount", "--lazy", root), check=True)


@pytest.mark.parametrize("size_bytes", [MIB, 9 * MIB], ids=["files", "blocks"])
async def test_nothing_is_copied_in_the_outage_and_the_undo_has_the_last_write(site: Site) -> None:
    seen = {}

    def watch(step: str) -> None:
        seen[step.split(maxsplit=1)[0]] = site.state
        if step == "db stopped":
            site.file.write_text("last")

    await site.release()
    await site.roll_back(1, watch)
    assert seen["copying"] == ("V=2", "bad")
    assert seen["replacing"] == ("stopped", "last")
    assert seen["backing"] == ("V=1", "good")
    assert site.db.previous_spec is None, "a failing update would give revision 2 this data"
    assert not site.asides, "the former data is not kept twice"
    pin = pins_in(site.lab.store.view())[-1]
    assert pin.until - pin.made_at == pins.REVISION_PIN_NS
    await site.roll_back(2)
    assert site.state == ("V=2", "last")


async def test_a_damaged_backup_stops_nothing(site: Site) -> None:
    await site.release()
    site.lab.file(*site.lab.backups()[0], "text").write_text("evil")
    before = site.db
    with pytest.raises(FailedPrecondition, match="damaged"):
        await site.roll_back(1)
    assert site.db == before
    assert data_rollback_of(site.lab.store.view(), "shop") is None


@pytest.mark.parametrize("step", ["copying", "db stopped", "replacing", "backing"])
async def test_an_interrupt_leaves_one_revision_running_on_its_data(site: Site, step: str) -> None:
    job = Cancellation()

    def interrupt(text: str) -> None:
        if text.startswith(step):
            job.request()

    await site.release()
    of_job.set(job)
    with contextlib.suppress(FailedPrecondition):
        await site.roll_back(1, interrupt)
    assert job.is_decided == (step == "backing")
    assert site.state == (("V=1", "good") if job.is_decided else ("V=2", "bad"))
    assert job.undo == ("stack rollback shop 2 --with-data" if job.is_decided else "")


@pytest.mark.parametrize("step", ["copying", "replacing"])
async def test_a_change_of_the_stack_meanwhile_keeps_its_data(site: Site, step: str) -> None:
    def change(text: str) -> None:
        if text.startswith(step):
            site.lab.store.put(stack_service("db", "data", "V=3"))

    await site.release()
    with pytest.raises(ClusterError, match="has changed during the rollback"):
        await site.roll_back(1, change)
    assert site.state == ("V=3", "bad")


async def test_the_next_leader_starts_what_a_dead_one_has_stopped(site: Site) -> None:
    await site.release()
    site.lab.store.put(make_task("slow", site.db, node="a", state=TaskState.RUNNING))
    async with beside(site.roll_back(1)):
        await until(lambda: site.db.spec.is_stopped)
    assert site.state == ("stopped", "bad")
    async with beside(site.lab.control.rollbacks.run()):
        await until(lambda: site.state == ("V=2", "bad"))


async def test_the_leader_finishes_a_rollback_that_a_client_has_left(site: Site) -> None:
    await site.release()
    await site.interrupt_rollback()
    [finding] = site.findings
    assert "finish it with `stack rollback shop --with-data`" in finding.remedy
    await site.roll_back(site.target(0).revision.number)
    assert site.state == ("V=1", "good")
    assert not site.findings
    await site.roll_back(2)
    assert site.state == ("V=2", "bad"), "the undo must not have the partly restored data"


async def test_a_failed_attempt_starts_nothing_on_partly_restored_data(site: Site) -> None:
    job = Cancellation()

    def interrupt(text: str) -> None:
        site.lab.said.append(text)
        if text.startswith("replacing"):
            job.request()

    await site.release()
    await site.interrupt_rollback()
    of_job.set(job)
    with pytest.raises(FailedPrecondition):
        await site.roll_back(1, interrupt)
    assert "still unfinished" in site.lab.said[-1]
    assert site.state == ("stopped", "half")
    [finding] = site.findings
    assert "partly restored" in finding.text


@pytest.mark.parametrize("is_retried", [False, True])
async def test_former_data_without_a_backup_stays_for_the_undo(
    site: Site, is_retried: bool
) -> None:
    lab = site.lab

    def lose_keepers(text: str) -> None:
        lab.said.append(text)
        if text.startswith("replacing"):
            lab.b.mark("down")
            lab.c.mark("down")

    await site.release()
    await site.roll_back(1, lose_keepers)
    assert any(text.startswith("warning: the former data stays in") for text in lab.said)
    [aside] = asides_on(lab.store.view().nodes)
    assert not expired_asides(lab.store.view(), aside.until)
    lab.b.mark("ready")
    if is_retried:
        async with beside(lab.control.resting.run()):
            await until(lambda: not site.asides)
    await site.roll_back(2)
    assert site.state == ("V=2", "bad")


@pytest.mark.parametrize("way", ["rollback", "restore"])
async def test_a_disk_that_suffices_for_backups_suffices_throughout(
    small_disk: Path, site: Site, way: str, size_bytes: int
) -> None:
    lab = site.lab
    await site.release()
    assert room_at(small_disk) < size_bytes
    plan = lab.plan(lab.backups()[0][1].id)
    [sentence] = await lab.control.restores.room.check(plan)
    assert "becomes a backup itself" in sentence
    assert room_at(small_disk) < size_bytes, "a dry run changes nothing"
    rooms = []

    def watch(text: str) -> None:
        lab.said.append(text)
        rooms.append(room_at(small_disk))

    await (
        site.roll_back(1, watch) if way == "rollback" else lab.control.restores.restore(plan, watch)
    )
    assert min(rooms) > 0, "the disk's reserve was used"
    assert site.file.read_text() == "good"
    assert await lab.back_up() == ""
    if way == "rollback":
        await site.roll_back(2)
    else:
        [advice] = (text.split("`")[1] for text in lab.said if "--undo" in text)
        await lab.restore(plan_undo(lab.store.view(), advice.split()[-1], USUAL_OPTIONS))
    assert site.file.read_text() == "bad"
    assert await lab.back_up() == ""


async def test_with_room_a_restore_keeps_its_aside(site: Site) -> None:
    await site.release()
    plan = site.lab.plan(site.lab.backups()[0][1].id)
    assert not await site.lab.control.restores.room.check(plan)
    await site.lab.restore(plan)
    assert site.asides


async def test_a_dry_run_refuses_only_what_cannot_fit(small_disk: Path, site: Site) -> None:
    lab = site.lab
    await site.release()
    plan = data_rollbacks.plan_revision(lab.store.view(), site.target(1))
    await lab.a.steps.lasting.remove("data")
    with site.file.with_name("growth").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, room_at(small_disk))
        [warning] = await lab.control.restores.room.check(plan)
        assert "may fail" in warning
        os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, MIN_RESERVE_BYTES - MIB)
    with pytest.raises(DiskFull, match=r"restoring data needs .* on a .* nothing was changed"):
        await lab.control.restores.room.check(plan)


async def test_a_node_that_cannot_measure_its_disk_prevents_no_rollback(site: Site) -> None:
    async def fail(_: MeasureRoom) -> None:
        raise OSError("input/output error")

    await site.release()
    site.lab.a.steps.handle(plain(MeasureRoom, fail))
    plan = data_rollbacks.plan_revision(site.lab.store.view(), site.target(1))
    [sentence] = await site.lab.control.restores.room.check(plan)
    assert "was not checked" in sentence
    await site.roll_back(1)
    assert site.state == ("V=1", "good")


async def remove_stack(lab: Lab) -> None:
    def remove(tx: Transaction) -> None:
        drop_services(tx, list(tx.state.services))
        archive_if_empty(tx, "shop")

    await lab.store.update(remove)


async def test_a_release_after_a_removal_can_be_rolled_back(site: Site) -> None:
    await site.release()
    await remove_stack(site.lab)
    await site.lab.control.resting.back_up_removed("shop", ["data"], [], print)
    await site.deploy("V=3")
    site.file.write_text("worse")
    assert site.target(0).revision.number == 2
    await site.roll_back(2)
    assert site.state == ("V=2", "bad")


async def test_a_backup_of_resting_data_has_the_record_of_its_deliveries(site: Site) -> None:
    top = site.file.parent
    shutil.rmtree(top)
    top.mkdir()
    deliver(top, {f"d/{number}": str(number) for number in range(300)})
    await site.release()
    record = record_beside(top).read_bytes()
    await remove_stack(site.lab)
    await site.lab.control.resting.back_up_removed("shop", ["data"], [], print)
    await site.deploy("V=3")
    deliver(top, {"other": "files"}, 2)
    await site.roll_back(2)
    assert (top / RECORD_FILE).read_bytes() == record


async def test_after_a_removal_only_a_required_backup_fails_the_deployment(site: Site) -> None:
    lab = site.lab
    await site.release()
    await remove_stack(lab)
    lab.a.engine.run("of a user")
    await lab.control.resting.back_up_removed("shop", ["data"], [], lab.said.append)
    assert lab.said[-1].startswith("warning: the backup of volume data failed")
    with pytest.raises(FailedPrecondition, match="the backup of volume data failed"):
        await lab.control.resting.back_up_removed("shop", ["data"], ["data"], print)
