"""An old copy loses its volume's name, and Compose stays off the nodes that have or had data."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.features.backups.leader import recovery
from cluster.features.backups.loss_findings import left_findings
from cluster.features.volumes.asides import check_no_old_copy, set_aside_together
from cluster.features.volumes.convert import volumes_json
from cluster.features.volumes.leader import old_copies
from cluster.features.volumes.rules import plan_moves
from cluster.locality.homes import homes_of, report_volumes, set_home, use_volume
from cluster.locality.reserved_networks import reserved_names
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume
from cluster.orchestrator.restored_state import _in_doubt
from stack.engine_api.spare_volumes import spare_volumes
from stack.engine_api.well_known import ASIDE_LABEL, INTERIM_STOP_LABEL, NAMESPACE_LABEL
from tests.unit.cluster.features.backups.recovery_world import World
from tools.support.builders import make_network, make_task

DATA = NodeVolume(name="data", labels={"com.docker.compose.project": "shop"})


@pytest.fixture(autouse=True)
def old_copies_keep_their_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Unlike in other tests they do not, and the leader looks for them without a pause."""
    monkeypatch.setattr(recovery, "LOOK_S", 0)
    monkeypatch.setattr(old_copies, "LOOK_S", 0)


class Moved(World):
    """The volume of the stack shop has moved from b to a, and b still has it under its name."""

    def __init__(self) -> None:
        super().__init__()
        self.mark("a", "ready")
        self.change("a", volumes=(DATA,))
        self.change("b", volumes=(DATA,), backups=())
        self.label_service({NAMESPACE_LABEL: "shop"})
        network = make_network("default")
        spec = replace(network.spec, name="shop_default", labels={NAMESPACE_LABEL: "shop"})
        home = replace(homes_of(self.store.view())["data"], former_nodes=(NodeId("b"),))
        cluster = replace(self.store.view().cluster, volume_homes={"data": home})
        self.store.put(cluster, replace(network, spec=spec))
        self.busy: set[str] = set()
        self.aside = ""
        self.on_step = self._note_aside

    def label_service(self, labels: dict[str, str]) -> None:
        self.store.put(replace(self.service, spec=replace(self.service.spec, labels=labels)))

    async def lead(self) -> None:
        """Let a new leader work for a while."""
        async with self.leading(), asyncio.TaskGroup() as group:
            looking = group.create_task(old_copies.set_aside_left_over(self.store, self.busy.copy))
            await self.wait(recovery.RETRY_S + 1)
            looking.cancel()

    async def set_aside(self, *also: NodeVolume) -> None:
        await self.lead()
        assert self.aside.startswith("data-aside-")
        await self.report(NodeVolume(name=self.aside, labels={ASIDE_LABEL: "data"}), *also)

    async def report(self, *volumes: NodeVolume) -> None:
        await self.store.update(lambda tx: report_volumes(tx, self.node("b"), volumes, ["data"]))

    def listed(self) -> list[dict[str, Any]]:
        return volumes_json(self.store.view(), self.clock.now(), {})

    def pruned(self) -> list[str]:
        return [one["Name"] for one, why_kept in spare_volumes(self.listed()) if not why_kept]

    def reserved(self) -> dict[str, Any]:
        return {node: dict(names) for node, names in reserved_names(self.store.view()).items()}

    def _note_aside(self, step: NodeStep) -> None:
        self.aside = getattr(step, "new_name", "")


@pytest.fixture
def world() -> Moved:
    return Moved()


async def test_an_old_copy_is_set_aside_once_and_stays_an_old_copy(world: Moved) -> None:
    await world.set_aside()
    await world.lead()
    assert world.steps == [("b", "aside", "data")]
    [_, copy] = world.listed()
    assert (copy["Use"], copy["CopyOf"], copy["Services"]) == ("copy", "data", ["db"])
    assert world.pruned() == [world.aside]
    assert not list(left_findings(world.store.view()))
    world.mark("a", "down")
    assert world.pruned() == []


async def test_a_volume_that_compose_refers_to_is_emptied_only_once(world: Moved) -> None:
    await world.set_aside(DATA)
    await world.lead()
    assert len(world.steps) == 1
    [move], _ = plan_moves(world.store.view(), "data", world.node("b"), world.clock.now())
    assert move.old_copies == (world.aside,)


@pytest.mark.parametrize("why", ["a task", "a job", "the node is down", "an older node"])
async def test_an_old_copy_keeps_the_name_only_while_it_must(world: Moved, why: str) -> None:
    replica = make_task("spread", world.service, node="b", state=TaskState.RUNNING)
    if why == "a task":
        world.store.put(replica)
    elif why == "a job":
        world.busy.add("data")
    elif why == "the node is down":
        world.mark("b", "down")
    else:
        world.store.put(replace(world.store.view().cluster, reached_release="0.7.0"))
    await world.lead()
    assert world.steps == []
    world.store.put(replace(replica, status=replace(replica.status, state=TaskState.SHUTDOWN)))
    world.store.put(replace(world.store.view().cluster, reached_release="0.8.0"))
    world.busy.clear()
    world.mark("b", "ready")
    await world.set_aside()


async def test_nothing_goes_to_a_node_until_a_later_leader_has_set_its_copy_aside(
    world: Moved,
) -> None:
    def refuse(_: NodeStep) -> None:
        raise FailedPrecondition("a container uses the volume")

    succeed, world.on_step = world.on_step, refuse
    await world.lead()
    _, [refusal] = plan_moves(world.store.view(), "data", world.node("b"), world.clock.now())
    assert "has not set its old copy of data aside" in refusal
    with pytest.raises(Unavailable):
        check_no_old_copy(world.store.view(), "data", world.node("b"))
    world.on_step = succeed
    await world.set_aside()


@pytest.mark.parametrize("change", ["removed", "taken by a task"])
async def test_what_is_no_old_copy_any_more_is_not_set_aside(world: Moved, change: str) -> None:
    world.mark("b", "down")
    await world.lead()
    world.mark("b", "ready")
    if change == "removed":
        world.change("b", volumes=())
    else:
        home = replace(homes_of(world.store.view())["data"], former_nodes=())
        await world.store.update(lambda tx: set_home(tx, "data", home))
    await world.lead()
    assert (world.steps, world.store.view().cluster.left_volumes) == ([], ())


async def test_an_old_copy_comes_back_only_by_its_own_name(world: Moved) -> None:
    await world.set_aside()
    state = world.store.view()
    with pytest.raises(FailedPrecondition, match=f"stack backup restore --undo {world.aside}"):
        check_no_old_copy(state, "data", world.node("b"))
    assert [one.name for one in set_aside_together(state, world.aside)] == [world.aside]
    with pytest.raises(NotFound):
        set_aside_together(state, "data")


@pytest.mark.parametrize("cause", ["an empty start", "a restored cluster"])
async def test_no_prune_takes_an_old_copy_that_may_be_the_newest_data(
    world: Moved, cause: str
) -> None:
    await world.set_aside()
    if cause == "an empty start":
        world.mark("a", "down")
        await world.store.update(lambda tx: use_volume(tx, "data", world.node("c")))
        world.change("c", volumes=(DATA,))
    else:
        home = _in_doubt(homes_of(world.store.view())["data"], world.clock.now())
        await world.store.update(lambda tx: set_home(tx, "data", replace(home, doubt=None)))
    assert world.pruned() == []
    assert world.listed()[-1]["Aside"] == "set aside"


async def test_nodes_that_have_or_had_the_data_reserve_the_names_of_the_networks(
    world: Moved,
) -> None:
    on_both = {node: {"shop": ("shop_default",)} for node in "ab"}
    assert world.reserved() == on_both
    await world.set_aside()
    await world.report()  # after a prune
    assert world.reserved() == on_both

    world.label_service({NAMESPACE_LABEL: "shop", INTERIM_STOP_LABEL: "true"})
    assert world.reserved() == {}, "the stack returns to Compose"
    await world.store.update(lambda tx: tx.delete(tx.state.service(world.service.id)))
    assert world.reserved() == {"b": {"shop": ()}}, "Compose may start where the data is"
