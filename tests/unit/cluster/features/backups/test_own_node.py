"""Where no other node could keep a backup, one that is asked for stays on the volume's node."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.convert import backups_json
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.rules import keepers, plans
from cluster.features.backups.rules.health import healths
from cluster.features.backups.rules.lost_volumes import choose_backups
from cluster.features.backups.rules.offers import offer_for
from cluster.model.volumes.offsite import Destination, Offsite, Saved
from cluster.runtime.clock import SystemClock
from stack.features.backups.output import backups_text
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import Lab

ONLY_A = ("node.hostname!=b", "node.hostname!=c")


@pytest.fixture
def names() -> tuple[str, ...]:
    return ("data",)


def severities(lab: Lab) -> dict[str, str]:
    found = backup_findings(lab.store.view(), SystemClock().now(), lab.runs.turns.backup_delay)
    return {one.text: one.severity for one in found}


def is_due(lab: Lab) -> bool:
    clock = SystemClock()
    state = lab.store.view()
    return any(plans.due_groups(state, lab.runs._last, set(), clock.now(), clock.monotonic_s()))


async def test_a_scheduled_run_leaves_the_volume_alone_until_a_node_can_take_it(lab: Lab) -> None:
    lab.ask(*ONLY_A, backups=1)
    for _ in range(8):
        assert (
            "has 0"
            in (await lab.runs._run_and_record([lab.group], silent, keepers.targets))[lab.names]
        )
    assert lab.a.actions == []
    assert not is_due(lab)
    lab.ask(backups=1)
    assert is_due(lab), "the wait after the failures has ended"


@needs_root
@pytest.mark.slow
async def test_the_backup_stays_on_the_node_and_is_no_protection(lab: Lab) -> None:
    lab.ask(*ONLY_A, backups=1)
    await lab.run_now()
    assert [node for node, _ in lab.backups()] == ["a"]
    assert lab.newest() == lab.present()
    assert "does not survive the loss of a" in lab.said[-1]

    cause = "no backup on a node would survive the loss of a"
    text = f"volume data has backups only on its own node: {cause}"
    assert severities(lab) == {text: "error"}
    assert [health.sets for health in healths(lab.store.view())] == [[]]
    [listed] = backups_json(lab.store.view(), SystemClock().now())
    assert listed["IsEnough"] is False
    assert backups_text(listed, 0).endswith("same node")

    lab.ask(*ONLY_A, backups=1, offsite=True)
    assert severities(lab)[text] == "note"


@needs_root
@pytest.mark.slow
async def test_a_lost_node_takes_its_own_backups_along(lab: Lab) -> None:
    lab.ask(*ONLY_A, backups=1)
    await lab.run_now()
    lab.a.mark("down")
    now = SystemClock().now()
    with pytest.raises(FailedPrecondition, match="is on a, which is down"):
        choose_backups(lab.store.view(), "data", None, now)

    saved = {"data": Saved(at=now)}
    offsite = Offsite(destination=Destination(url="/mnt"), key="", line=now, keep={}, saved=saved)
    lab.store.put(replace(lab.store.view().cluster, offsite=offsite))
    [service] = lab.store.view().services
    assert "old, off-site, and lacks" in offer_for(lab.store.view(), service, now).text


@needs_root
@pytest.mark.slow
async def test_it_replaces_no_backup_on_another_node_and_a_new_node_takes_over(lab: Lab) -> None:
    await lab.run_now()
    [on_b] = lab.backups()
    lab.ask(*ONLY_A, backups=1)
    lab.change()
    await lab.run_now()
    assert on_b in lab.backups()

    lab.ask("node.hostname!=b", backups=1)
    assert is_due(lab)
    lab.change()
    assert (await lab.runs._run_and_record([lab.group], silent, keepers.targets))[lab.names] == ""
    await lab.report()
    assert [health.sets[0].node.id for health in healths(lab.store.view())] == ["c"]
    assert severities(lab) == {}
