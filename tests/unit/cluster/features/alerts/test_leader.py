"""Which messages the doctor's findings cause, in virtual time."""

import asyncio

import pytest
from msgspec.structs import replace

from cluster.features.doctor.findings.cluster import findings
from cluster.features.doctor.leader.queries import ASK_EVERY_S
from cluster.model.cluster import AlertReceiver
from cluster.model.messages.diagnosis import finding
from cluster.model.services.container import Mount
from cluster.model.services.service import UpdateStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import VolumeHold, VolumeHome
from tests.support.growth import lines_of
from tests.support.virtual_time import VirtualClock, in_virtual_time
from tests.unit.cluster.dispatcher.peers import CLUSTER
from tests.unit.cluster.features.alerts.alerted_world import CHAT, WEB, fail_services, problems
from tools.support.builders import make_node, make_service, make_state, make_task


@in_virtual_time
async def test_a_lost_node_and_what_follows_is_one_message_and_its_return_another(world):
    both = ["[h1] is down", "service web: 0 of 1 tasks run"]
    async with world.term():
        world.store.put(make_node("h1", state="down"))
        assert await world.within(40) == []
        world.wait_for_node()
        assert await world.within(90) == [(both, [])]
        world.further = [
            finding("error", "volumes.backups", make_node("h1"), "has old backups", "")
        ]
        assert await world.within(2000) == []
    async with world.term():
        world.store.put(make_node("h1", state="unknown"))
        assert await world.within(300) == [], "a new leader repeats nothing"
        world.store.put(make_node("h1"))
        assert await world.within(25) == []
        world.further = []
        world.store.put(make_task("t", WEB, node="h1"))
        assert await world.within(2000) == [([], both)]


@pytest.mark.parametrize("volumes", [20, 200])
@in_virtual_time
async def test_the_command_for_lost_data_is_whole_comes_early_and_is_sent_once(world, volumes):
    command = f"`stack backup restore {' '.join(f'shop_volume{n}' for n in range(volumes))}`"

    def report(age: int) -> None:
        remedy = f"the backup is {age} minutes old: {command} restores it; an error: hunter2"
        text = "stack shop waits for lost data: it was on h1"
        world.further = [finding("error", "services.lost-data", None, text, remedy)]

    async with world.term():
        world.store.put(make_node("h1", state="down"))
        fail_services(world, "a", map(str, range(12)))
        for age in range(30):
            report(age)
            await asyncio.sleep(60)
        [sent] = world.sent
        assert sent["text"].splitlines()[2].endswith(f": {command} restores it")
        assert len(sent["content"]) <= 2000
        assert sent["content"].count("`stack backup") == sent["content"].count(command)
        assert (command in sent["content"]) == (volumes == 20)
        world.further = []
        assert await world.within(100) == [([], ["stack shop waits for lost data"])]


@in_virtual_time
async def test_short_problems_and_a_long_move_of_a_volume_cause_no_message(world):
    async with world.term():
        for state in ("down", "ready") * 20:
            world.store.put(make_node("h1", state=state))
            assert await world.within(50) == []
        hold = VolumeHold(id="1", reason="is being moved to h2")
        world.change(volume_homes={"db": VolumeHome(node_id="h1", node_name="h1", hold=hold)})
        template = WEB.spec.task_template
        mounts = (Mount(type="volume", source="db", target="/data"),)
        template = replace(template, container_spec=replace(template.container, mounts=mounts))
        web = replace(WEB, spec=replace(WEB.spec, task_template=template))
        error = f"volume db {hold.reason}"
        world.store.put(web, make_task("t", web, state=TaskState.PENDING, error=error))
        assert await world.within(600) == []


@in_virtual_time
async def test_a_crash_loop_across_nodes_is_one_message_without_the_containers_output(world):
    async with world.term():
        for number in range(30):
            task = make_task(f"t{number}", WEB, node=f"h{number % 2 + 1}")
            world.store.put(task)
            await asyncio.sleep(7)
            end = {"error": "unhealthy container: hunter2", "timestamp": VirtualClock().now()}
            world.store.put(
                replace(task, status=replace(task.status, state=TaskState.FAILED, **end))
            )
            await asyncio.sleep(7)
    [message] = world.sent
    assert "service web: " in message["text"]
    assert "hunter2" not in str(message)


@in_virtual_time
async def test_a_full_disk_is_reported_without_waiting_for_the_next_query_to_nodes(world):
    node = make_node("h1")
    async with world.term():
        await asyncio.sleep(60)
        world.store.put(replace(node, description=replace(node.description, full_disks=("/var",))))
        assert await world.within(80) == [(["[h1] the disk of /var is nearly full"], [])]


@in_virtual_time
async def test_what_only_nodes_see_is_reported_once_they_have_confirmed_it(world):
    async with world.term():
        world.firewall = ("strict",)
        await asyncio.sleep(11)
        assert len(await world.doctor.diagnose()) == 2, "a user waits for the running query"
        world.firewall = ()
        assert await world.within(300) == []
        world.firewall = ("strict",)
        assert len(await world.within(ASK_EVERY_S)) == 1
    async with world.term():
        world.queries = 0
        assert await world.within(3600) == []
        assert world.queries == 5


@in_virtual_time
async def test_a_node_that_has_just_returned_is_asked_once_more(world):
    async with world.term():
        world.store.put(make_node("h1", state="down"))
        await asyncio.sleep(120)
        world.store.put(make_node("h1"))
        await asyncio.sleep(20)
        world.firewall = ("strict",)  # its first report came too early after the boot to have this
        firing, _ = (await world.within(180))[-1]
        assert len(firing) == 2


@in_virtual_time
async def test_a_failed_message_is_repeated_and_other_receivers_hear_of_the_failure(world):
    down, broken = ["[h1] is down"], ["receiver chat cannot be reached"]
    world.change(receivers={"chat": CHAT, "other": AlertReceiver(url="other")})
    world.errors["chat"] = "it responded with status 500"
    async with world.term():
        world.store.put(make_node("h1", state="down"))
        assert await world.within(600) == [(down, []), (broken, [])]
        world.errors.clear()
        assert await world.within(600) == [(down, []), ([], broken)]


@in_virtual_time
async def test_thousands_of_problems_fit_a_chat_and_hide_no_lost_node(world):
    texts = (f"v{number} @everyone <!here> {'x' * 500}" for number in range(2000))
    world.further = problems(texts)
    async with world.term():
        [(firing, _)] = await world.within(100)
        assert firing[49:] == ["volumes: 1951 more problems"]
        assert len(world.sent[0]["content"]) <= 2000
        assert not {"@", "<"} & set(world.sent[0]["content"])
        world.store.put(make_node("h1", state="down"))
        assert await world.within(100) == [(["[h1] is down"], [])]


@in_virtual_time
async def test_the_failures_of_one_stack_silence_no_other_stack(world):
    async with world.term():
        fail_services(world, "noisy", range(60))
        [(firing, _)] = await world.within(100)
        assert firing[49:] == ["services: 11 more problems of stack noisy"]
        fail_services(world, "shop", ["db"])
        assert await world.within(100) == [(["service shop_db: 0 of 1 tasks run"], [])]


@in_virtual_time
async def test_each_stack_has_a_line_in_the_text_of_a_crowded_message(world):
    async with world.term():
        fail_services(world, "noisy", range(60))
        fail_services(world, "shop", ["db"])
        await world.within(100)
    assert "service shop_db" in world.sent[0]["text"]


@in_virtual_time
async def test_a_message_has_at_most_50_problems_and_the_next_ones_bring_the_others(world):
    codes = ("volumes.stale", "certificates.domain", "logins.refused")
    lines = {f"{code} x{number} fails": code for code in codes for number in range(40)}
    world.further = [problems([line], code)[0] for line, code in lines.items()]
    async with world.term():
        firing = [one for one, _ in await world.within(300)]
        assert list(map(len, firing)) == [50, 50, 20]
        assert set().union(*firing) == set(lines)
        world.further = []
        assert [len(resolved) for _, resolved in await world.within(300)] == [50, 50, 20]


@in_virtual_time
async def test_notes_do_not_count_towards_a_limit(world):
    world.further = problems((f"v{n} is fine" for n in range(60)), severity="note")
    world.further.append(finding("warning", "volumes.backups", None, "a backup is late", ""))
    async with world.term():
        assert await world.within(100) == [(["a backup is late"], [])]


@in_virtual_time
async def test_the_message_of_a_lost_node_names_a_service_whose_alert_is_not_due_yet(world):
    async with world.term():
        world.store.put(make_node("h1", state="down"))
        assert await world.within(50) == []
        world.further = [finding("warning", "volumes.backups", None, "a backup is late", "")]
        assert await world.within(50) == []
        world.wait_for_node()
        [(firing, _)] = await world.within(600)
        assert firing[:2] == ["[h1] is down", "service web: 0 of 1 tasks run"]


@in_virtual_time
async def test_the_message_of_a_lost_node_names_a_service_that_had_another_problem(world):
    async with world.term():
        world.store.put(replace(WEB, update_status=UpdateStatus(state="paused")))
        world.store.put(make_task("t", WEB, node="h1"))
        assert await world.within(100) == [(["service web: the update is paused"], [])]
        world.store.put(make_node("h1", state="down"))
        world.store.put(make_task("t", WEB, node="h1", desired=TaskState.SHUTDOWN))
        [(firing, resolved)] = await world.within(600)
        assert firing[1] == "service web: no task is running, and the update is paused"
        assert resolved == []


@in_virtual_time
async def test_heartbeats_come_each_minute_and_cost_no_check_and_no_write(world):
    world.change(receivers={})
    async with world.term():
        assert await world.within(600) == []
        world.change(receivers={"beat": AlertReceiver(url="beat", kind="heartbeat")})
        revision = world.store.view().revision
        assert len(await world.within(595)) == 10
    assert (world.checks, world.queries, world.store.view().revision) == (0, 0, revision)


@in_virtual_time
async def test_a_check_that_raises_does_not_end_the_leader(world):
    world.further = None
    async with world.term():
        world.store.put(make_node("h1", state="down"))
        assert await world.within(100) == []
        world.further = []
        assert await world.within(100) == [(["[h1] is down"], [])]


def test_the_periodic_check_spends_a_few_lines_on_a_healthy_task():
    def lines(count):
        web = make_service("web", replicas=count)
        tasks = (make_task(f"t{n}", web, slot=n + 1, node="h1") for n in range(count))
        state = make_state(CLUSTER, make_node("h1"), web, *tasks)
        return lines_of(lambda: findings(state, None, 0))

    assert lines(2000) - lines(1000) < 12 * 1000  # most of them look the task up
