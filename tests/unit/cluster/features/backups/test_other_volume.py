"""A backup is restored into another volume, while its own volume and backups stay as they are."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.errors import ClusterError
from cluster.features.backups.rules.other_volume import (
    Source,
    choose_backups,
    has_data,
    plan_restore,
    source_on_node,
)
from cluster.features.volumes.leader import transfers
from cluster.features.volumes.paused_updates import end_paused_updates
from cluster.locality.homes import homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import Service, UpdateStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeHome
from stack.engine_api.well_known import NAMESPACE_LABEL, SCRATCH, VOLUME_LABEL
from tests.support.root_mark import needs_root
from tests.support.volume_trees import digest
from tests.unit.cluster.features.backups.backup_lab import Lab
from tools.support.builders import make_service, make_task

SOURCE = Source("data", Timestamp(1), {"data": "id"}, dumps=(), keeper=None, data={"data": Mock()})


@pytest.fixture
def names() -> tuple[str, ...]:
    return ("data",)


@pytest.fixture(autouse=True)
def nodes_do_not_report(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfers, "REPORTING_S", 0)


def add_staging(
    lab: Lab, *volumes: str, labels: dict[str, str] | None = None, **more: Any
) -> Service:
    options = VolumeOptions(labels=labels or {NAMESPACE_LABEL: "staging"})
    mounts = tuple(Mount(source=n, target=f"/{n}", volume_options=options) for n in volumes)
    service = make_service("staging", **more)
    container = ContainerSpec(image="db", mounts=mounts)
    template = replace(service.spec.task_template, container_spec=container)
    service = replace(service, spec=replace(service.spec, task_template=template))
    lab.store.put(service)
    return service


async def restore(lab: Lab, node: str = "") -> None:
    state = lab.store.view()
    source = source_on_node("data", choose_backups(state, "data", "", None))
    await lab.restore(plan_restore(state, source, "copy", state.node(NodeId(node))))


@needs_root
@pytest.mark.slow
async def test_a_new_volume_gets_the_backup_and_none_of_its_history(lab: Lab) -> None:
    await lab.back_up()
    [backed_up] = lab.present()
    lab.change()
    before = lab.present(), lab.backups(), homes_of(lab.store.view())["data"]
    lab.a.actions.clear()
    await restore(lab)
    await lab.report()
    assert digest(lab.b.data("copy")) == backed_up
    home = homes_of(lab.store.view())["copy"]
    assert replace(home, replaced=()) == VolumeHome(node_id=NodeId("b"), node_name="b")
    assert not any(record.generation for record in home.replaced)
    assert (lab.present(), lab.backups(), homes_of(lab.store.view())["data"]) == before
    assert lab.a.actions == []


@needs_root
@pytest.mark.slow
async def test_backup_runs_go_on_and_spare_the_backup_that_is_being_read(lab: Lab) -> None:
    await lab.back_up()
    [backed_up] = lab.present()
    async with lab.runs.suspended(["copy"], lab.said.append):
        restoring = asyncio.ensure_future(restore(lab, "c"))
        lab.change()
        await lab.run_now()
    await restoring
    assert digest(lab.c.data("copy")) == backed_up
    assert lab.runs.being_read == []


@needs_root
@pytest.mark.slow
async def test_a_damaged_backup_leaves_no_volume(lab: Lab) -> None:
    await lab.back_up()
    lab.file(*lab.backups()[0]).write_text("rot")
    with pytest.raises(ClusterError, match="backup of volume data is damaged"):
        await restore(lab)
    assert "copy" not in homes_of(lab.store.view())


def test_a_new_volume_is_made_where_its_service_may_run_and_with_its_labels(lab: Lab) -> None:
    add_staging(lab, "copy", constraints=("node.hostname==c",))
    plan = plan_restore(lab.store.view(), SOURCE, "copy", None)
    assert (plan.parts[0].node.id, plan.parts[0].labels) == ("c", {NAMESPACE_LABEL: "staging"})
    assert not has_data(lab.store.view(), plan)


@pytest.mark.parametrize(
    "why", ["itself", "not the name", "uses both", "scratch", "each of its nodes", "is a dump"]
)
def test_a_target_that_cannot_take_the_data_is_refused(lab: Lab, why: str) -> None:
    target = {"itself": "data", "not the name": "../data"}.get(why, "copy")
    source = SOURCE._replace(dumps=("data",)) if why == "is a dump" else SOURCE
    volumes = ("copy", "data") if why == "uses both" else ("copy",)
    labels = {VOLUME_LABEL: SCRATCH} if why == "scratch" else None
    add_staging(lab, *volumes, labels=labels, is_global=why == "each of its nodes")
    with pytest.raises(ClusterError, match=why):
        plan_restore(lab.store.view(), source, target, None)


async def test_a_target_leaves_its_node_only_when_that_is_down_and_a_user_says_so(lab: Lab) -> None:
    home = VolumeHome(node_id=NodeId("c"), node_name="c")
    await lab.store.update(lambda tx: set_home(tx, "copy", home))
    other = lab.store.view().node(NodeId("b"))
    with pytest.raises(ClusterError, match="is on c: leave out --node"):
        plan_restore(lab.store.view(), SOURCE, "copy", other)
    lab.c.mark("down")
    with pytest.raises(ClusterError, match="node c is down"):
        plan_restore(lab.store.view(), SOURCE, "copy", None)
    plan = plan_restore(lab.store.view(), SOURCE, "copy", other)
    assert has_data(lab.store.view(), plan)


@pytest.mark.parametrize(
    ("restored", "has_old_task", "stays_paused"),
    [("copy", False, False), ("data", False, True), ("copy", True, True)],
)
async def test_new_data_ends_a_paused_update_unless_that_protects_an_old_task(
    lab: Lab, restored: str, *, has_old_task: bool, stays_paused: bool
) -> None:
    old = make_service("staging")
    new = replace(add_staging(lab, "copy"), spec_version=old.spec_version + 1)
    lab.store.put(replace(new, update_status=UpdateStatus(state="paused")))
    lab.store.put(make_task("t", old if has_old_task else new, node="c", state=TaskState.RUNNING))
    await lab.store.update(lambda tx: end_paused_updates(tx, [restored]))
    assert (lab.store.view().service(new.id).update_status is not None) == stays_paused
