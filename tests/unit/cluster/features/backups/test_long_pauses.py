"""A backup that pauses containers for long says so, with the way out, and so does the doctor."""

import os

import pytest
from msgspec.structs import replace

from cluster.features.backups.rules.pauses import LONG_PAUSE_S, SHORTER_PAUSES, pause_findings
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import Freeze
from cluster.model.ids import NodeId

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: owners and mounts")


def pause_for(lab, length_s):
    async def freeze(step):
        await lab.a.steps._freeze(step)
        return length_s

    lab.a.steps.handle(plain(Freeze, freeze))


def findings(lab):
    return list(pause_findings(lab.store.view(), lab.runs.freezer.pauses))


@pytest.mark.slow
async def test_a_long_pause_is_said_until_a_shorter_one(lab):
    pause_for(lab, 3.14)
    await lab.run_now()
    [found] = findings(lab)
    assert (found.severity, found.node_id, found.remedy) == ("note", "a", SHORTER_PAUSES)
    assert "3.1 s" in found.text
    assert f"warning: {found.text}: {found.remedy}" in lab.said

    lab.said.clear()
    pause_for(lab, LONG_PAUSE_S / 2)
    await lab.run_now()
    assert not findings(lab)
    assert not [line for line in lab.said if SHORTER_PAUSES in line]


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
