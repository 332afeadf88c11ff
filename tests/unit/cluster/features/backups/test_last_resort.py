"""A failover happens only where it helps, and says what it has cost."""

import contextlib

import pytest
from msgspec.structs import replace

from cluster.errors import NotFound, Unavailable
from cluster.features.backups.failover_findings import cost_findings, key_findings, key_warnings
from cluster.features.backups.leader import recovery
from cluster.features.backups.loss_findings import left_findings
from cluster.features.backups.restore_steps import FetchImage
from cluster.locality.homes import homes_of, left_volumes
from cluster.model.nodes.node import ManagerStatus
from cluster.model.services.cron import time_text
from cluster.model.volumes.volume import NodeVolume
from cluster.model.volumes.volume_recovery import ASIDE_LABEL, UNFENCED, Lease
from tests.unit.cluster.features.backups.recovery_world import World, database
from tools.support.identities import credentials

DATA = Lease(volumes=frozenset({"data"}))
A = credentials("a", "worker").identity


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(recovery, "LOOK_S", 0)
    return World(failover_after_s=100)


def add_features(world, name, *features):
    description = world.node(name).description
    world.change(name, description=replace(description, features=description.features + features))


def promote(world, names):
    for name in names:
        status = ManagerStatus(raft_id=ord(name), addr=f"{name}:1")
        world.change(name, role="manager", manager_status=status)


async def fail_over(world):
    async with world.leading():
        await world.wait(111)
        await world.recover(is_automatic=True)


async def test_one_finding_tells_of_the_missing_writes_for_as_long_as_they_exist(world):
    taken_at = world.node("b").backups[0].taken_at
    await fail_over(world)

    def only_finding():
        assert not list(left_findings(world.store.view()))
        [found] = cost_findings(world.store.view(), world.clock.now())
        return found

    away = only_finding()
    span = f"from {time_text(taken_at)} to {time_text(world.clock.now())}"
    assert away.text.startswith(
        f"writes {span} are missing in data after a failover, and are on a;"
    )
    assert away.remedy.startswith("bring a back, and keep its disk")

    [(left, _)] = left_volumes(world.store.view())
    world.mark("a", "ready")
    world.change("a", volumes=(NodeVolume(name=left.aside, labels={ASIDE_LABEL: "data"}),))
    back = only_finding()
    assert (back.subject, back.severity) == (away.subject, "warning")
    assert back.text.endswith(f"they were set aside in {left.aside}")
    assert f"`stack backup restore --undo {left.aside}`" in back.remedy

    world.change("a", volumes=())
    assert not list(cost_findings(world.store.view(), world.clock.now()))


@pytest.mark.parametrize("has_image", [True, False])
async def test_the_data_stays_where_it_is_unless_the_target_gets_the_image(world, has_image):
    def fetch(step):
        if isinstance(step, FetchImage) and not has_image:
            raise NotFound("No such image: db")

    world.on_step = fetch
    async with world.leading():
        await world.wait(1)
        assert world.steps == [("b", "fetch image", "")]  # while the leader still waits
        await world.wait(110)
        with contextlib.suppress(NotFound):
            await world.recover(is_automatic=True)
    assert homes_of(world.store.view())["data"].node_id == ("b" if has_image else "a")
    assert has_image or "No such image: db" in world.reason


async def test_a_node_whose_engine_hangs_keeps_its_data_while_it_renews_its_lease(world):
    async with world.leading():
        with pytest.raises(Unavailable):
            await world.recovery.lease(A, DATA)
        for _ in range(5):
            await world.wait(100)
            assert await world.recovery.lease(A, replace(DATA, in_outage=True)) == DATA
        assert world.node("a").status.has_lease
        await world.wait(109)
        assert not world.node("a").status.has_lease
        assert not world.started
        await world.wait(2)
        assert world.started == ["data"]


@pytest.mark.parametrize(
    ("managers", "is_needless"), [("a", True), ("ab", True), ("abc", False), ("b", False)]
)
async def test_a_lease_is_needless_if_no_majority_could_outlive_its_node(
    world, managers, is_needless
):
    world.mark("a", "ready")
    promote(world, managers)
    granted = await world.recovery.lease(A, DATA)
    assert (granted.is_needless, granted.is_endless) == (is_needless, False)
    add_features(world, "a", UNFENCED)
    assert (await world.recovery.lease(A, DATA)).is_endless == is_needless


async def test_a_node_that_stops_no_containers_gets_no_failover(world):
    add_features(world, "a", UNFENCED)
    async with world.leading():
        await world.wait(10**6)
    assert not world.started
    assert "a stops no containers" in world.reason


@pytest.mark.parametrize(("managers", "is_warned"), [("a", True), ("ab", True), ("abc", False)])
def test_deploy_and_doctor_say_when_the_managers_are_too_few(world, managers, is_warned):
    promote(world, managers)
    state = world.store.view()
    said = [*key_warnings(state, world.service.spec), *(one.text for one in key_findings(state))]
    assert ["fewer than three managers" in text for text in said] == [True, True] * is_warned
    assert not list(key_warnings(state, database("data").spec))
