"""An update that has completed by early health checks is watched for as long as without them."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.model.services.service import UpdateConfig
from cluster.model.units import SECOND_NS
from tests.support.cluster_model import ClusterModel
from tools.support.builders import make_node, make_service


def updated(action: str = "rollback", **config: Any) -> ClusterModel:
    update = UpdateConfig(failure_action=action, **config)
    model = ClusterModel(make_node("a"), make_service("web", replicas=3, update=update))
    model.run_for(10)
    model.change_image("web", "web:2")
    model.run_for(20)
    assert state_of(model) == "completed"
    return model


def state_of(model: ClusterModel) -> str:
    status = model.service("web").update_status
    assert status is not None
    return status.state


def crash(model: ClusterModel, slot: int = 1, **status: Any) -> str:
    [task] = (one for one in model.running("web") if one.slot == slot)
    model.kill_container(replace(task, status=replace(task.status, **status)))
    model.run_for(60)
    return state_of(model)


@pytest.mark.parametrize(
    ("action", "status", "state"),
    [
        ("rollback", {"is_unconfirmed": True}, "rollback_completed"),
        ("pause", {"is_unconfirmed": True}, "paused"),
        ("continue", {"is_unconfirmed": True}, "completed"),
        ("rollback", {"head_start_ns": 18 * SECOND_NS}, "rollback_completed"),
        ("rollback", {"head_start_ns": 5 * SECOND_NS}, "completed"),
        ("rollback", {}, "completed"),
    ],
)
def test_the_monitor_period_begins_with_the_engines_check(
    action: str, status: dict[str, Any], state: str
) -> None:
    model = updated(action)
    model.change_leader()
    model.settle()
    assert crash(model, **status) == state


def test_a_later_task_does_not_fail_the_update() -> None:
    model = updated()
    crash(model)
    assert crash(model, is_unconfirmed=True) == "completed"


def test_the_failure_ratio_holds() -> None:
    model = updated(max_failure_ratio=0.5)
    assert crash(model, 1, is_unconfirmed=True) == "completed"
    assert crash(model, 2, is_unconfirmed=True) == "rollback_completed"
