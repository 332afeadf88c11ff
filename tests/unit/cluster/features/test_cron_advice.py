"""The doctor's advice for a schedule from before an upgrade works as it is printed."""

import shlex

import pytest

from cluster.features.cron.findings import schedule_findings
from cluster.store.formats import FORMAT_FEATURES
from tests.unit.cluster.rules.shop_project import Shop, shop
from tools.support.builders import make_node, make_service

__all__ = ["shop"]

LABELS = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "0 0 3 * * *"}


@pytest.mark.slow
async def test_the_advised_command_lets_the_cluster_follow_a_schedule(shop: Shop) -> None:
    node = make_node("added", role="manager", features=FORMAT_FEATURES)
    job = make_service("job", labels=LABELS, replicas=0)
    await shop.node.store().update(lambda tx: tx.create(node))
    await shop.node.store().update(lambda tx: tx.create(job))
    [found] = schedule_findings(shop.state)
    program, *arguments = shlex.split(found.remedy.partition(": ")[2])
    assert program == "stack"

    await shop(*arguments)
    assert shop.state.service_by_name("job").timetable is not None
    assert not list(schedule_findings(shop.state))
