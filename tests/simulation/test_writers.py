"""One member has one writer; `ClusterModel` compares each plan with what its reconciler declares."""

import typing
from collections import Counter

import pytest
from msgspec.structs import replace

from cluster.daemon.feature_list import FEATURES
from cluster.daemon.roles.leader_duties import all_reconcilers
from cluster.scheduler.schedule import Scheduler
from cluster.store.change import ChangePlan, StoredObject
from tests.support.cluster_model import check_writes
from tests.support.shared_members import SHARED_MEMBERS
from tools.support.builders import make_service, make_state, make_task


@pytest.mark.with_features
def test_members_with_several_writers_have_a_reason() -> None:
    writers = Counter(member for one in all_reconcilers(FEATURES) for member in one.writes)
    assert {member for member, number in writers.items() if number > 1} == SHARED_MEMBERS.keys()


def test_declared_members_exist() -> None:
    kinds = typing.get_args(StoredObject)
    known = {f"{kind.__name__}.{name}" for kind in kinds for name in kind.__struct_fields__}
    assert not {member for one in all_reconcilers(FEATURES) for member in one.writes} - known


def test_a_write_that_was_not_declared_is_found() -> None:
    task = make_task("t1", make_service("web"))
    plan = ChangePlan(update=(replace(task, is_moving=True),))
    with pytest.raises(AssertionError, match=r"scheduler writes \{'Task.is_moving'\}"):
        check_writes(Scheduler(), plan, make_state(task))
