"""Histories of clients under random faults are linearizable."""

from tools.lab.manager_group import ManagerGroup
from tools.soak.chaos import Schedule
from tools.support.linearizability import check


def test_the_history_of_a_fault_schedule_is_linearizable(group: ManagerGroup) -> None:
    schedule = Schedule(group, seed=1)
    wrong = check(schedule.run())
    assert not wrong, "\n".join((wrong, *schedule.faults))
    assert [o for o in schedule.history if o.outcome == "done" and not o.is_read]
