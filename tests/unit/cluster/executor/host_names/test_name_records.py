"""Which host name a replica takes from the records in real directories."""

import os
import shutil
from pathlib import Path

import pytest

from cluster.executor.host_names.name_records import (
    DataDirectory,
    Replica,
    choose_name,
    record_name,
)
from cluster.model.ids import ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.host_names import first_host_name
from cluster.model.tasks.task import Naming, Task
from stack.engine_api.host_names import is_generated
from stack.engine_api.well_known import NAMESPACE_LABEL

OLD = "0123456789ab"
ALONE = Naming(own_targets=("/data",), is_only_replica=True)


def replica(service: str = "shop_mq", slot: int = 1, naming: Naming | None = None) -> Replica:
    task = Task(
        id=TaskId("t"),
        meta=Meta(),
        service_id=ServiceId("s"),
        service_name=service,
        service_labels={NAMESPACE_LABEL: service.partition("_")[0]},
        slot=slot,
        spec=TaskSpec(),
        naming=naming,
    )
    return Replica(task, "h1")


@pytest.fixture
def data(tmp_path: Path) -> DataDirectory:
    (tmp_path / "data").mkdir()
    directory = DataDirectory(tmp_path / "data", "shop_data", "/data")
    record_name(replica(), [directory], OLD)
    return directory


@pytest.mark.parametrize(
    "heir",
    [
        replica(),
        replica(naming=Naming(last_name="ba9876543210")),
        replica("shop_broker", naming=ALONE),
        replica(slot=3, naming=ALONE),
    ],
)
def test_the_replica_with_the_data_inherits_its_name(data: DataDirectory, heir: Replica) -> None:
    assert choose_name(heir, [data]) == OLD
    record_name(heir, [data], OLD)
    assert len(os.listxattr(data.path)) == 1
    assert not list(data.path.iterdir())


@pytest.mark.parametrize(
    "other",
    [
        replica("shop_worker"),
        replica("blog_mq"),
        replica(slot=2, naming=Naming(own_targets=("/data",))),
        replica("shop_" + "Long_name." * 15),
    ],
)
def test_others_that_share_the_data_get_their_own_name(data: DataDirectory, other: Replica) -> None:
    name = choose_name(other, [data])
    assert name == first_host_name(other.task)
    assert is_generated(name)
    record_name(other, [data], name)
    assert choose_name(replica(), [data]) == OLD


def test_copied_data_outranks_the_volume_that_was_not_replaced(
    data: DataDirectory, tmp_path: Path
) -> None:
    staging = replica("staging_mq")
    logs = DataDirectory(tmp_path, "staging_logs", "/logs")
    record_name(staging, [logs], "000000000000")
    copy = DataDirectory(shutil.copytree(data.path, tmp_path / "copy"), "staging_data", "/data")
    assert choose_name(staging, [logs, copy]) == OLD


@pytest.mark.parametrize("forged", [b"db", b"\xff", b"two words"])
def test_a_container_cannot_choose_a_name_and_the_leaders_then_counts(
    data: DataDirectory, forged: bytes
) -> None:
    [attribute] = os.listxattr(data.path)
    value = os.getxattr(data.path, attribute).replace(OLD.encode(), forged)
    os.setxattr(data.path, attribute, value)
    assert choose_name(replica(naming=Naming(last_name="ba9876543210")), [data]) == "ba9876543210"


def test_many_replicas_leave_room_for_the_record_of_delivered_files(data: DataDirectory) -> None:
    for slot in range(1, 100):
        one = replica("shop_" + "w" * 60, slot)
        record_name(one, [data], first_host_name(one.task))
    os.setxattr(data.path, "user.stackyard.delivered", bytes(3000))
    assert choose_name(replica(), [data]) == OLD
