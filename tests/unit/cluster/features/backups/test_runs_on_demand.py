"""A backup run that a user asks for begins at once, and tells the user how it has ended."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    NotFound,
    NotLeader,
)
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.rules import plans
from cluster.features.backups.steps import PublishBackup
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import Freeze
from cluster.locality.homes import homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.volumes.volume import (
    VolumeHold,
)
from cluster.runtime.clock import SystemClock
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import Lab
from tools.support.builders import counting_ids


@needs_root
@pytest.mark.slow
async def test_a_user_gets_a_backup_that_is_not_due_and_sees_it_at_once(lab: Lab) -> None:
    await lab.run_now()
    lab.change()
    assert not plans.is_due(lab.store.view(), lab.group, SystemClock().now())
    await lab.run_now("logs")
    assert lab.newest() == lab.present()
    assert lab.said == ["backed up data, logs on b"] * 2


@needs_root
@pytest.mark.slow
async def test_a_run_that_a_user_asks_for_waits_for_the_one_under_way(lab: Lab) -> None:
    leading = asyncio.ensure_future(lab.runs.run())
    while not lab.a.actions:
        await asyncio.sleep(0)
    lab.a.before = lambda step: lab.b.actions.append(f"a: {step.action}")
    await lab.run_now()
    leading.cancel()
    assert lab.said[0] == "waiting for another backup run to end"
    order = [one for one in lab.b.actions if one in ("a: freeze", "publish", "renew")]
    assert order == ["a: freeze", "publish", "publish", "a: freeze", "renew", "renew"]


@needs_root
@pytest.mark.slow
async def test_a_failed_run_tells_the_user_and_is_recorded(lab: Lab) -> None:
    await lab.run_now()
    lab.a.data().rename(lab.a.data().with_name("moved"))
    with pytest.raises(FailedPrecondition, match="backup of volume data failed: data was left out"):
        await lab.run_now()
    assert "No such file" in homes_of(lab.store.view())["data"].backup_error


@pytest.mark.parametrize(
    "why",
    ["no backups on nodes", "no task has used", "a, which is down", "is being moved", "has 0"],
)
async def test_a_run_that_cannot_begin_is_refused_and_is_no_failure(lab: Lab, why: str) -> None:
    cluster = lab.store.view().cluster
    if why == "no backups on nodes":
        lab.ask(offsite=True)
    elif why == "no task has used":
        lab.store.put(replace(cluster, volume_homes={}))
    elif why == "a, which is down":
        lab.a.mark("down")
    elif why == "is being moved":
        held = replace(cluster.volume_homes["logs"], hold=VolumeHold(id="h", reason=why))
        await lab.store.update(lambda tx: set_home(tx, "logs", held))
    else:
        lab.b.mark("down")
        lab.c.mark("down")
    with pytest.raises(ClusterError, match=why):
        await lab.run_now()
    assert not any(home.backup_error for home in homes_of(lab.store.view()).values())
    assert lab.a.actions == []


@needs_root
@pytest.mark.slow
async def test_a_run_passes_over_drained_nodes_and_reads_a_drained_source(lab: Lab) -> None:
    def drain(name: str) -> None:
        node = lab.store.view().node(NodeId(name))
        lab.store.put(replace(node, spec=replace(node.spec, availability="drain")))

    await lab.run_now()
    drain("a")
    drain("b")
    lab.change()
    await lab.run_now()
    assert [node for node, _ in lab.regular_backups()] == ["c"]
    assert lab.newest() == lab.present()
    lab.ask(backups=1, dump=("dump",), restore=("restore",))
    with pytest.raises(FailedPrecondition, match="the dump needs a task of service db"):
        await lab.run_now()
    drain("c")
    with pytest.raises(FailedPrecondition, match=r"other active nodes .* has 0"):
        await lab.run_now()


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("action", ["freeze", "publish"])
@pytest.mark.parametrize("change", [{"node_id": "b"}, {"generation": 1}])
async def test_a_run_fails_if_a_move_or_a_load_overtakes_it(
    lab: Lab, action: str, change: dict[str, Any]
) -> None:
    def overtake(step: NodeStep) -> None:
        if step.action == action:
            cluster = lab.store.view().cluster
            homes = {name: replace(home, **change) for name, home in cluster.volume_homes.items()}
            lab.store.put(replace(cluster, volume_homes=homes))

    lab.ask("node.hostname!=b", backups=1)
    await lab.run_now()
    [before] = lab.backups()
    lab.ask("node.hostname!=c", backups=1)
    lab.a.before = lab.b.before = overtake
    with pytest.raises(FailedPrecondition, match="was moved or replaced meanwhile"):
        await lab.run_now()
    await lab.report()
    assert before in lab.backups(), "after the move it is the only one on another node"


async def test_an_error_without_a_text_ends_a_run(lab: Lab) -> None:
    async def time_out(_: Freeze) -> None:
        raise TimeoutError

    lab.a.steps.handle(plain(Freeze, time_out))
    with pytest.raises(FailedPrecondition, match="the backup of volume data failed"):
        await lab.run_now()


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize(("node", "step"), [("a", Freeze), ("b", PublishBackup)])
async def test_a_run_ends_with_the_term_of_its_leader_and_can_be_repeated(
    lab: Lab, node: str, step: type[NodeStep]
) -> None:
    volumes = VolumeControl(lab.store, lab.requests, SystemClock(), counting_ids("j"))
    control = BackupControl(
        lab.store, lab.requests, volumes, Mock(), SystemClock(), counting_ids("s")
    )
    volumes.loops.clear()  # only the user's runs
    steps, is_stuck = lab.nodes[node].steps, asyncio.Event()

    async def stick(_: NodeStep) -> None:
        is_stuck.set()
        await asyncio.Event().wait()

    async def lead_and_back_up() -> tuple[asyncio.Future[None], str]:
        term = asyncio.ensure_future(volumes.run())
        while volumes._group is None:
            await asyncio.sleep(0)
        return term, control.back_up(["data"])

    usual = steps._actions[step]
    steps.handle(plain(step, stick))
    term, lost = await lead_and_back_up()
    await is_stuck.wait()
    term.cancel()
    await asyncio.wait([term])
    with pytest.raises(NotLeader):
        control.back_up(["data"])

    steps.handle(usual)
    term, job = await lead_and_back_up()
    with pytest.raises(NotFound, match="the leader has changed"):
        volumes.job(lost)
    while not volumes.job(job).is_done:
        await lab.report()
        await asyncio.sleep(0.05)
    assert volumes.job(job).error == ""
    term.cancel()
    await lab.report()
    assert lab.newest() == lab.present()


@needs_root
async def test_a_run_ends_when_its_source_is_lost(lab: Lab) -> None:
    lab.a.breaks = "freeze"
    with pytest.raises(FailedPrecondition, match="node a went away"):
        await lab.run_now()
