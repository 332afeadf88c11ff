"""A node lets a task wait only for a container that it takes the place of."""

import pytest
from msgspec.structs import replace

from cluster.locality.former_writers import common_storage
from cluster.model.services.container import Mount
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.storage_cases import NFS, bind, mounting, shared, tmpfs, volume
from tools.support.builders import make_task


def task(service: str, mount: Mount, desired: TaskState = TaskState.RUNNING) -> Task:
    made = make_task(f"{service}-{desired}", mounting(service, mount), node="a")
    return replace(made, desired_state=desired, service_labels={NAMESPACE_LABEL: service})


@pytest.mark.parametrize("mount", [shared("uploads"), volume("media", **NFS), bind("/srv/up")])
def test_the_slow_stop_of_another_service_delays_a_start_only_if_that_is_removed(
    mount: Mount,
) -> None:
    assert not common_storage(task("web", mount), task("worker", mount, TaskState.SHUTDOWN))
    assert common_storage(task("web", mount), task("worker", mount, TaskState.REMOVE))


@pytest.mark.parametrize(
    ("mounted", "written"),
    [(bind("/srv", read_only=True), bind("/srv/db")), (tmpfs("sock"), tmpfs("sock"))],
)
def test_a_task_that_writes_no_data_waits_for_nobody(mounted: Mount, written: Mount) -> None:
    assert not common_storage(task("saver", mounted), task("db", written, TaskState.REMOVE))


def test_a_task_waits_for_the_former_one_of_its_slot_unless_they_share_the_volume() -> None:
    for mount, found in ((volume("data"), "volume data"), (shared("data"), "")):
        assert common_storage(task("db", mount), task("db", mount, TaskState.SHUTDOWN)) == found
