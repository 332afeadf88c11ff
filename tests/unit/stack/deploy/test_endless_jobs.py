"""A job that is deployed as a service gets a reason, although none of its tasks fails."""

import pytest

from stack.deploy.progress import progress_of


@pytest.mark.parametrize(("slots", "is_named"), [((1, 1), True), ((1,), False), ((1, 2), False)])
def test_a_slot_that_ends_well_twice_is_told_how_to_be_a_job(slots, is_named) -> None:
    service = {"ID": "s", "Spec": {"Name": "migrate", "Mode": {"Replicated": {"Replicas": 2}}}}
    tasks = [
        {"ID": str(n), "Slot": slot, "DesiredState": "shutdown", "Status": {"State": "complete"}}
        for n, slot in enumerate(slots)
    ]
    reason = progress_of(service, tasks, tasks, ()).members["reason"]
    assert ('a job needs restart: "no"' in reason) == is_named
