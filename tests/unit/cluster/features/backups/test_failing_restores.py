"""Each step of a restore of two volumes fails in turn, on real files and connections."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups.rules.data_rollbacks import Target, plan_revision
from cluster.features.backups.rules.groups import backup_sets
from cluster.features.backups.rules.other_volume import VolumePair, plan_pairs, source_on_node
from cluster.features.backups.rules.own_backups import WantedBackup, plan_stack
from cluster.features.backups.rules.restore_plan import USUAL_OPTIONS
from cluster.features.backups.rules.snapshot_restores import plan_snapshots
from cluster.features.backups.rules.undo import plan_undo
from cluster.features.backups.steps import FetchOffsite
from cluster.features.volumes.asides import asides_on, expired_asides
from cluster.features.volumes.leader.replacements import NewData, Replacement
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import Create
from cluster.locality.exchanges import exchanges_in, unfinished_volumes
from cluster.locality.homes import homes_of, set_home
from cluster.model.messages.node_step import NodeStep
from cluster.model.units import Timestamp
from cluster.model.volumes.backup_pin import BackupPin
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot
from cluster.model.volumes.volume import SaveOptions, VolumeHome
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_days import days, size_bytes
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab
from tests.unit.cluster.features.backups.stack_lab import (
    deploy_stack,
    move_to_b,
    report_volumes,
    texts,
    write_texts,
)

__all__ = ["days", "size_bytes"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("days"),
]

COPIES = ("data-copy", "logs-copy")
Work = Callable[[], Awaitable[None]]


async def on_two_nodes(lab: Lab) -> None:
    deploy_stack(lab)
    await move_to_b(lab, "logs")


async def backed_up(lab: Lab) -> str:
    write_texts(lab, "backup")
    assert await lab.back_up() == ""
    return lab.backups()[0][1].id


async def by_id(lab: Lab) -> Work:
    backup_id = await backed_up(lab)
    return lambda: lab.restore(lab.plan(backup_id))


async def of_stack(lab: Lab) -> Work:
    await on_two_nodes(lab)
    wanted = WantedBackup(await backed_up(lab))
    return lambda: lab.restore(plan_stack(lab.store.view(), "shop", wanted, Timestamp(0)))


async def of_revision(lab: Lab) -> Work:
    await on_two_nodes(lab)
    await backed_up(lab)
    moments = dict.fromkeys(NAMES, lab.backups()[0][1].taken_at)
    pin = BackupPin(id="p", occasion="deploy", made_at=0, until=0, moments=moments)
    target = Target(Mock(services=()), pin)
    return lambda: lab.control.restores.replace(plan_revision(lab.store.view(), target), print)


async def of_lost_node(lab: Lab) -> Work:
    await backed_up(lab)
    lab.a.mark("down")
    return lambda: lab.restore(lab.plan())


async def into_others(lab: Lab) -> Work:
    """As --to and --data-from do."""
    await backed_up(lab)
    for name in COPIES:
        lab.c.data(name).mkdir(parents=True)
        await lab.store.update(
            partial(set_home, name=name, home=VolumeHome(node_id="c", node_name="c"))
        )
    source = source_on_node("data", backup_sets(lab.store.view(), NAMES)[0])
    pairs = [VolumePair(name, copy, {}) for name, copy in zip(NAMES, COPIES, strict=True)]
    return lambda: lab.restore(plan_pairs(source, pairs, lab.store.view().node("c")))


async def from_offsite(lab: Lab) -> Work:
    """The node's restic is left out here; tests/e2e/backups has the real one."""

    async def fetch(step: FetchOffsite) -> None:
        (await lab.a.steps.staged(step) / "text").write_text("backup")

    lab.a.steps.handle(plain(FetchOffsite, fetch))
    lab.repositories.for_node = AsyncMock(return_value=Destination())
    lab.repositories.carry_out = partial(lab.requests.carry_out, timeout_s=60)
    chosen = dict.fromkeys(NAMES, OffsiteSnapshot(id="1"))
    return lambda: lab.restore(plan_snapshots(lab.store.view(), chosen, None, USUAL_OPTIONS))


async def from_archives(lab: Lab) -> Work:
    """As `stack volume load` does for one volume."""
    write_texts(lab, "backup")
    write = AsyncMock()
    await lab.volumes.transfers.save(("data",), SaveOptions(), write, print)

    async def archive() -> AsyncIterator[bytes]:
        yield b"".join(call.args[0] for call in write.call_args_list)

    async def load() -> None:
        node = lab.store.view().node("a")
        receive = partial(lab.volumes.transfers.receive, node)
        parts = [NewData(name, node, {}, partial(receive, archive())) for name in NAMES]
        await lab.volumes.replacements.replace(Replacement(parts), print)

    return load


async def by_undo(lab: Lab) -> Work:
    await (await of_stack(lab))()  # this sets "backup" aside
    return lambda: lab.restore(plan_undo(lab.store.view(), "data", USUAL_OPTIONS))


class Fault:
    """Strikes at the step with a number, and lasts until `heal`."""

    def __init__(self, lab: Lab, kind: str, number: int) -> None:
        self.has_struck = False
        self._lab = lab
        self._kind = kind
        self._left = number
        self._job: asyncio.Future[None] | None = None

    async def disturb(self, work: Work) -> None:
        for node in self._lab.nodes.values():
            node.steps.carry_out = partial(self._carry_out, node.steps.carry_out)
        self._job = asyncio.ensure_future(work())
        with contextlib.suppress(ClusterError, asyncio.CancelledError):
            await self._job

    async def heal(self) -> None:
        """Let the nodes start again, and a new leader begin."""
        for node in self._lab.nodes.values():
            del node.steps.carry_out
            node.steps._is_recovered.clear()
            await node.steps.recover()
        term = asyncio.ensure_future(self._lab.volumes.run())
        async with asyncio.timeout(60):
            while exchanges_in(self._lab.store.view()) or self._lab.volumes._group is None:
                await asyncio.sleep(0.005)
        term.cancel()
        await asyncio.wait([term])

    async def _carry_out(self, usual: Any, step: NodeStep, *streams: Any) -> None:
        self._left -= 1
        if self._left >= 0:
            return await usual(step, *streams)
        is_first = not self.has_struck
        self.has_struck = True
        if (
            is_first
            and self._kind != "node before"
            and not (step.is_bulk or isinstance(step, Create))
        ):
            await usual(step, *streams)
        if is_first and self._kind == "leader":
            self._job.cancel()
        raise Unavailable("it has died")


SOURCES = (
    by_id,
    of_stack,
    of_revision,
    of_lost_node,
    into_others,
    from_offsite,
    from_archives,
    by_undo,
)


@needs_root
@pytest.mark.parametrize("source", SOURCES)
async def test_a_dying_leader_leaves_no_mixture_and_loses_no_data(lab: Lab, source: Any) -> None:
    await fail_each_step(lab, source, "leader")


FURTHER_SOURCE = pytest.mark.variant(of="test_a_dying_leader_leaves_no_mixture_and_loses_no_data")
FEW_SOURCES = [
    pytest.param(one, marks=() if one in (of_revision, of_lost_node) else FURTHER_SOURCE)
    for one in SOURCES
]


@needs_root
@pytest.mark.parametrize("source", FEW_SOURCES)
async def test_a_dying_node_leaves_no_mixture_and_loses_no_data(lab: Lab, source: Any) -> None:
    await fail_each_step(lab, source, "node before")


@needs_root
@pytest.mark.variant(of="test_a_dying_node_leaves_no_mixture_and_loses_no_data")
@pytest.mark.parametrize("source", SOURCES)
async def test_a_node_that_dies_before_it_answers_leaves_no_mixture(lab: Lab, source: Any) -> None:
    await fail_each_step(lab, source, "node after")


async def fail_each_step(lab: Lab, source: Any, kind: str) -> None:
    work = await source(lab)
    names = COPIES if source is into_others else NAMES
    write_texts(lab, "present", names)
    cluster = lab.store.view().cluster
    outcomes = set()
    for number in itertools.count():
        await report_volumes(lab)
        fault = Fault(lab, kind, number)
        await fault.disturb(work)
        usable = tuple(set(names) - unfinished_volumes(lab.store.view()))
        seen_by_tasks = set(texts(lab, usable))
        await fault.heal()
        [outcome] = {*texts(lab, names), *seen_by_tasks}
        assert not any(home.hold for home in homes_of(lab.store.view()).values())
        if outcome == "backup" and source is of_lost_node:
            assert {left.name for left in lab.store.view().cluster.left_volumes} == set(NAMES)
            homes = {
                name: replace(home, former_nodes=("b",))
                for name, home in cluster.volume_homes.items()
            }
            lab.store.put(replace(cluster, volume_homes=homes))
        elif outcome == "backup":
            await report_volumes(lab)
            await lab.restore(plan_undo(lab.store.view(), names[0], USUAL_OPTIONS))
        assert texts(lab, names) == ["present", "present"]
        if not fault.has_struck:
            break
        outcomes.add(outcome)
    assert outcome == "backup"
    assert outcomes == {"present", "backup"}, "faults have struck before and after the decision"


@needs_root
async def test_a_forgotten_shell_on_one_volume_leaves_both_as_they_are(lab: Lab) -> None:
    work = await by_id(lab)
    write_texts(lab, "present")
    lab.a.engine.run("shell", volume="logs")
    with pytest.raises(FailedPrecondition, match="uses volume logs"):
        await work()
    assert texts(lab) == ["present", "present"]
    assert not exchanges_in(lab.store.view())


@needs_root
async def test_former_data_stays_for_its_time_and_repeated_restores_fill_no_disk(lab: Lab) -> None:
    backup_id = await backed_up(lab)
    for _ in range(4):
        said = " ".join(lab.control.restores.consequences(lab.plan(backup_id)))
        await lab.restore(lab.plan(backup_id))
        await report_volumes(lab)
    state = lab.store.view()
    assert "as stale ones" in " ".join(plan_undo(state, "data", USUAL_OPTIONS).notes)
    every = asides_on(state.nodes)
    surplus = expired_asides(state, every[0].until - 1)
    assert surplus == every[2:4], "those of the second restore"
    assert all(f"{aside.name} of an earlier restore is deleted" in said for aside in surplus)
    assert len(expired_asides(state, every[-1].until)) == len(every)
    await lab.a.engine.remove_volume(every[0].name)
    await report_volumes(lab)
    with pytest.raises(FailedPrecondition, match="some of them are gone"):
        plan_undo(lab.store.view(), every[1].name, USUAL_OPTIONS)
