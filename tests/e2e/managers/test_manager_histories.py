"""Histories of clients under random faults are linearizable."""

from __future__ import annotations

import pytest

from tests.support.linearizability import check
from tools.lab.manager_group import ManagerGroup
from tools.soak.chaos import Schedule


@pytest.mark.variant(of="test_a_cluster_survives_the_loss_of_its_leader")
def test_the_history_of_a_fault_schedule_is_linearizable(group: ManagerGroup) -> None:
    schedule = Schedule(group, seed=1)
    wrong = check(schedule.run())
    assert not wrong, "\n".join((wrong, *schedule.faults))
    assert [o for o in schedule.history if o.outcome == "done" and not o.is_read]
