"""Names follow tasks that come and go; `scripts/churn` runs the same for longer."""

from collections.abc import Callable

import pytest

from tools.lab.cluster import Cluster
from tools.soak.churn import Churn, Load, summary

STEPS = 6
STEPS_UNDER_LOAD = 2  # the requests cost more than the steps
LIMIT_S = 1200  # cuts, power off and on: a busy machine takes long


@pytest.mark.timeout(LIMIT_S)
@pytest.mark.variant(
    of="test_ports_and_virtual_addresses_follow_updates_scaling_and_drains_under_load"
)
def test_names_resolve_to_exactly_the_running_tasks(
    cluster: Cluster, record_property: Callable[[str, object], None]
) -> None:
    with Churn(cluster, seed=1, shortest_cut_s=2.0, longest_cut_s=6.0) as churn:
        churn.deploy()
        with Load(cluster) as load:
            churn.run(STEPS_UNDER_LOAD)  # waits after each step until names are right everywhere
        churn.run(STEPS - STEPS_UNDER_LOAD)
    assert load.answered > 0
    record_property(summary(churn.steps), "churn")
