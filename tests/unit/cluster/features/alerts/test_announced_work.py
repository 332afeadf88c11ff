"""Announced work causes a message only when it overruns, and hides no other problem."""

import asyncio

import pytest
from msgspec.structs import replace

from cluster.features.alerts.announced_work import OVERRUN_S, UNFINISHED_S, work_in
from cluster.features.alerts.findings import reboot_findings
from cluster.features.doctor.findings.services import service_findings
from cluster.model.messages.diagnosis import finding
from cluster.model.services.container import Mount
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import VolumeHold, VolumeHome
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL, REBOOT_LABEL
from tests.support.virtual_time import in_virtual_time
from tests.unit.cluster.dispatcher.peers import CLUSTER
from tests.unit.cluster.features.alerts.alerted_world import WEB, fail_services, problems
from tools.support.builders import make_node, make_service, make_state, make_task, seconds

SHOP = {NAMESPACE_LABEL: "shop"}
NEEDS_DB = {EXTENSION_LABEL: '{"depends_on": {"shop_db": {}}}'}


def rebooting(name="h1", state="down"):
    return make_node(name, state=state, availability="drain", labels={REBOOT_LABEL: "{}"})


def stop_web_with_h1(world):
    ended = make_task("old", WEB, node="h1", state=TaskState.SHUTDOWN, desired=TaskState.SHUTDOWN)
    world.store.put(rebooting(), ended)
    world.wait_for_node()


def database():
    service = make_service("shop_db", labels=SHOP)
    template = service.spec.task_template
    mounts = (Mount(type="volume", source="shop_data", target="/data"),)
    template = replace(template, container_spec=replace(template.container, mounts=mounts))
    return replace(service, spec=replace(service.spec, task_template=template))


def patience_s(state, **objects):
    """The text names what is disturbed, as the output of a container may."""
    problem = finding("error", "volumes.split", None, "service shop_db on h1 fails", "")
    return work_in(state, 0).patience_s(problem.about(**objects))


@in_virtual_time
async def test_a_reboot_of_some_minutes_causes_no_message_even_with_a_new_leader(world):
    async with world.term():
        stop_web_with_h1(world)
        assert await world.within(200) == []
    async with world.term():
        assert await world.within(200) == []
        world.store.put(make_node("h1"), make_task("t", WEB, node="h1", made_at=1))
        assert await world.within(2 * OVERRUN_S) == []


@in_virtual_time
async def test_a_node_that_does_not_return_is_one_message_and_its_return_another(world):
    both = ["[h1] is down", "service web: 0 of 1 tasks run"]
    async with world.term():
        stop_web_with_h1(world)
        assert await world.within(OVERRUN_S) == []
        assert await world.within(60) == [(both, [])]
        world.store.put(rebooting(state="ready"), make_task("t", WEB, node="h1", made_at=1))
        assert await world.within(60) == [([], both)]


@in_virtual_time
async def test_other_problems_are_told_as_soon_as_without_the_reboot(world):
    async with world.term():
        stop_web_with_h1(world)
        fail_services(world, "blog", ["db"])
        world.further = [finding("error", "disk.full", rebooting(), "is full", "")]
        assert await world.within(85) == [
            (["[h1] is full", "service blog_db: 0 of 1 tasks run"], [])
        ]
        world.store.put(make_node("h2", state="down"))
        [(firing, _)] = await world.within(85)
        assert firing[0] == "[h2] is down"


@in_virtual_time
async def test_a_problem_that_only_the_node_sees_does_not_end_with_its_reboot(world):
    world.firewall = ("strict",)
    async with world.term():
        assert len(await world.within(200)) == 1
    world.store.put(rebooting())
    async with world.term():
        assert await world.within(200) == []
        world.store.put(make_node("h1"))
        assert await world.within(3600) == []


@in_virtual_time
async def test_a_reboot_that_was_given_up_is_told_after_an_hour(world):
    async with world.term():
        world.store.put(rebooting(state="ready"))
        world.further = list(reboot_findings(world.store.view()))
        assert await world.within(UNFINISHED_S) == []
        assert await world.within(60) == [(["[h1] is in an unfinished `stack node reboot`"], [])]


@in_virtual_time
async def test_an_upgrade_is_told_only_if_it_stays_unfinished(world):
    async with world.term():
        node = make_node("h1")
        world.store.put(replace(node, description=replace(node.description, stackd_version="9")))
        assert await world.within(UNFINISHED_S) == []
        assert len(await world.within(60)) == 1


@in_virtual_time
async def test_problems_with_one_line_are_one_alert_until_the_last_has_ended(world):
    causes = problems(f"stack a is at risk: {n}" for n in "xyz")
    async with world.term():
        world.further = causes
        assert await world.within(100) == [(["stack a is at risk"], [])]
        world.further = causes[1:]
        assert await world.within(300) == []
        world.further = []
        assert await world.within(100) == [([], ["stack a is at risk"])]


@in_virtual_time
async def test_the_text_has_one_line_for_all_nodes_and_volumes_and_the_list_has_each(world):
    nodes = make_node("h1"), make_node("h2")
    world.further = [finding("warning", "clock.skew", node, "is late", "") for node in nodes]
    for name in ("uploads", "a_y"):
        old = finding("error", "volumes.backups", None, f"volume {name} is old", "")
        world.further.append(old.about(volumes=[name], cause="late"))
    async with world.term():
        await asyncio.sleep(100)
    async with world.term():
        await asyncio.sleep(30)
        world.further = []
        await asyncio.sleep(100)
    message, end = world.sent
    assert len(message["firing"]) == 4
    assert message["text"].splitlines()[1:-1] == [
        "PROBLEM: volume a_y is old; likewise uploads",
        "PROBLEM: [h1, h2] is late",
    ]
    assert end["text"].splitlines()[1:] == [
        "RESOLVED: volume a_y is old; likewise uploads",
        "RESOLVED: [h1, h2] is late",
    ]


@pytest.mark.parametrize(
    ("node", "hold", "expected_s"),
    [
        (rebooting(), None, OVERRUN_S),
        (make_node("h1"), VolumeHold(id="1", reason="is being moved", node_id="h1"), OVERRUN_S),
        (make_node("h1"), VolumeHold(id="1", reason="is being moved"), 0),
        (make_node("h1", state="down"), VolumeHold(id="1", reason="is loaded", node_id="h2"), 0),
        (make_node("h1", state="down"), None, 0),
    ],
)
def test_work_on_a_volume_explains_its_stack_and_its_dependents(node, hold, expected_s):
    homes = {"shop_data": VolumeHome(node_id="h1", node_name="h1", hold=hold)}
    services = (
        database(),
        make_service("shop_web", labels=SHOP),
        make_service("report", labels=NEEDS_DB),
        make_service("blog_web"),
    )
    state = make_state(replace(CLUSTER, volume_homes=homes), node, *services)
    for name in ("shop_db", "shop_web", "report"):
        assert patience_s(state, services=[name]) == expected_s
    assert patience_s(state, services=["blog_web"]) == 0
    assert patience_s(state, volumes=["shop_data"]) >= expected_s


@pytest.mark.parametrize(
    ("end", "expected_s"), [(TaskState.SHUTDOWN, OVERRUN_S), (TaskState.FAILED, 0)]
)
def test_a_task_that_has_moved_may_start_slowly_but_not_crash(end, expected_s):
    old = make_task("old", WEB, node="h2", state=end, desired=TaskState.SHUTDOWN)
    new = make_task("new", WEB, node="h2", state=TaskState.STARTING, made_at=1)
    state = make_state(CLUSTER, rebooting(), make_node("h2"), WEB, old, new)
    assert patience_s(state, services=["web"]) == expected_s


@pytest.mark.parametrize(("back_at", "count"), [(100, 1), (500, 0)])
def test_crashes_count_only_since_the_database_is_back(back_at, count):
    db = database()
    app = make_service("app", labels=NEEDS_DB)
    failed = {"state": TaskState.FAILED, "desired": TaskState.SHUTDOWN, "error": "exit 1"}
    tasks = [
        make_task(f"t{at}", app, node="h1", at=at, made_at=at - 9, **failed)
        for at in (200, 300, 400)
    ]
    tasks.append(make_task("app", app, node="h1", at=510, made_at=505))
    tasks.append(make_task("db", db, node="h1", at=back_at, running_since=back_at))
    state = make_state(CLUSTER, make_node("h1"), db, app, *tasks)
    assert len(list(service_findings(state, seconds(600)))) == count
