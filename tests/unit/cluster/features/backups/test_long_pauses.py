"""A backup that pauses containers for long says so, with the way out, and so does the doctor."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, PauseTimeout
from cluster.features.backups.rules import plans
from cluster.features.backups.rules.pauses import (
    LESS_LOAD,
    LONG_PAUSE_S,
    RETRY_DELAYS_S,
    SHORTER_PAUSES,
    WAYS_OUT,
    pause_findings,
)
from cluster.features.backups.steps import Describe
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import Freeze
from cluster.model.ids import NodeId
from cluster.model.units import SECOND_NS
from cluster.model.volumes.volume import MAX_PAUSE_HINT
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.stack_lab import deploy_stack


def pause_for(lab, length_s):
    async def freeze(step):
        await lab.a.steps._source._freeze(step)
        return length_s

    lab.a.steps.handle(plain(Freeze, freeze))


def need_for_each_volume(lab, length_s):
    """Let pauses time out as on a slow disk, and return the list of the attempts."""
    attempts = []

    async def freeze(step):
        attempts.append(step.volumes)
        needed_s = length_s * len(step.volumes)
        if needed_s > step.pause_s:
            raise PauseTimeout("the pause has reached its limit", MAX_PAUSE_HINT)
        await lab.a.steps._source._freeze(step)
        return needed_s

    lab.a.steps.handle(plain(Freeze, freeze))
    return attempts


def is_due(lab, after_s):
    """Whether a new leader, who remembers no run, would begin one so long after the last pause."""
    state = lab.store.view()
    paused_at = state.cluster.volume_homes["data"].backup_pause.at
    return bool(plans.due_runs(state, {}, set(), paused_at + after_s * SECOND_NS, 0))


async def fail(lab, reason="max_pause"):
    lab.runs._last.clear()  # or the run waits for reports of the last one
    with pytest.raises(FailedPrecondition, match=reason):
        await lab.run_now()


def findings(lab):
    return list(pause_findings(lab.store.view()))


@needs_root
@pytest.mark.slow
async def test_a_long_pause_is_said_until_a_shorter_one(lab):
    pause_for(lab, 3.14)
    await lab.run_now()
    [found] = findings(lab)
    assert (found.severity, found.node_id, found.remedy) == ("note", "a", LESS_LOAD)
    assert "3.1 s" in found.text
    assert f"warning: {found.text}: {found.remedy}" in lab.said

    lab.said.clear()
    pause_for(lab, LONG_PAUSE_S / 2)
    await lab.run_now()
    assert not findings(lab)
    assert not [line for line in lab.said if LESS_LOAD in line]


@needs_root
@pytest.mark.slow
async def test_only_large_data_gets_the_advice_to_use_xfs(lab):
    pause_for(lab, 3.14)
    await lab.run_now()
    state = lab.store.view()
    for node in state.nodes:
        large = tuple(replace(backup, size_bytes=10**9) for backup in node.backups)
        lab.store.put(replace(node, backups=large))
    assert [found.remedy for found in findings(lab)] == [SHORTER_PAUSES]


@needs_root
async def test_a_long_pause_is_not_said_once_the_next_backup_differs(lab):
    pause_for(lab, LONG_PAUSE_S)
    assert not await lab.back_up()
    lab.ask(backups=1, dump=("dump",), restore=("restore",))
    assert not findings(lab)
    lab.ask(backups=0)
    assert not findings(lab)
    lab.ask(backups=1)
    assert findings(lab)

    cluster = lab.store.view().cluster
    moved = {
        name: replace(home, node_id=NodeId("b")) for name, home in cluster.volume_homes.items()
    }
    lab.store.put(replace(cluster, volume_homes=moved))
    assert not findings(lab)


@needs_root
async def test_the_doctor_warns_of_a_pause_near_its_limit_until_that_is_raised(lab):
    pause_for(lab, 11)
    assert not await lab.back_up()
    [found] = findings(lab)
    assert (found.severity, found.remedy) == ("warning", WAYS_OUT)
    assert "11.0 s, and backups fail at its max_pause of 30 s" in found.text
    lab.ask(backups=1, max_pause_s=60)
    assert [one.severity for one in findings(lab)] == ["note"]


@needs_root
async def test_timeouts_delay_the_schedule_more_and_more_but_never_a_command(lab):
    lab.ask(backups=1, every_s=10)
    need_for_each_volume(lab, 40)
    for delay_s in (*RETRY_DELAYS_S, RETRY_DELAYS_S[-1]):
        await fail(lab)
        assert not is_due(lab, delay_s - 1)
        assert is_due(lab, delay_s)
    assert is_due(lab, -1), "the clock was set back"
    [found] = findings(lab)
    assert found.severity == "error"
    assert "scheduled backups wait until" in found.text

    need_for_each_volume(lab, 0.1)
    assert not await lab.back_up()
    assert not findings(lab)


@needs_root
@pytest.mark.parametrize(
    ("policy", "helps"),
    [
        ({"max_pause_s": 31}, True),
        ({"dump": ("dump",), "restore": ("restore",)}, True),
        ({"max_pause_s": 29}, False),
        ({"every_s": 10}, False),
    ],
)
async def test_only_a_setting_that_may_help_ends_the_delay(lab, policy, helps):
    need_for_each_volume(lab, 40)
    await fail(lab)
    lab.ask(backups=1, **policy)
    assert is_due(lab, 1) == helps
    assert lab.findings(), "the failure is reported until a backup has worked"


@needs_root
async def test_a_backup_that_fails_after_a_long_pause_is_not_repeated_at_once(lab):
    def refuse(_):
        raise FailedPrecondition("a broken disk")

    pause_for(lab, 20)
    lab.a.steps.handle(plain(Describe, refuse))
    await fail(lab, "a broken disk")
    assert not is_due(lab, 199)
    assert is_due(lab, 200)


@needs_root
async def test_a_common_pause_that_has_timed_out_is_not_tried_in_each_run(lab):
    deploy_stack(lab)
    attempts = need_for_each_volume(lab, 20)
    for _ in range(2):
        assert not await lab.back_up()
    assert list(map(len, attempts)) == [2, 1, 1, 1, 1]
    deploy_stack(lab, max_pause_s=60)
    assert not await lab.back_up()
    assert len(attempts[-1]) == 2


@needs_root
async def test_a_common_pause_is_said_once(lab):
    deploy_stack(lab)
    pause_for(lab, 3.14)
    assert not await lab.back_up()
    [found] = findings(lab)
    assert "data" in found.text
    assert "logs" in found.text
