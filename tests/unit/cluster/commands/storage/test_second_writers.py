"""A renamed service never writes beside the one that it replaces."""

from copy import copy
from typing import Any

import pytest

from cluster.commands.deployments.stacks import Watch
from cluster.commands.services import remove_service
from cluster.errors import ClusterError, FailedPrecondition
from cluster.model.services.container import Driver, Mount
from cluster.model.services.service import GlobalMode, ServiceMode
from cluster.model.tasks.task_state import TaskState
from tests.unit.cluster.commands.storage_steps import Shop, bind, mounting, running, volume

NFS = volume("nfs", driver=Driver(name="local", options={"type": "nfs", "device": ":/x"}))
WRITER = {("writer", "data")}
ONE_WRITER = pytest.mark.parametrize(
    ("old", "new", "replicas"),
    [
        (volume(), volume(target="/elsewhere"), 1),
        (volume("data-{{.Task.Slot}}"), volume("data-{{.Task.Slot}}"), 3),
        (volume(role="shared"), volume(role="shared"), 2),
        (volume(), volume(), 0),  # it may be scaled at any time
        (volume(), volume(), 2),
        (NFS, NFS, 1),
        (bind("/srv/db"), bind("/srv//db/"), 1),
        (bind("/srv/db"), bind("/srv/db/15"), 1),
    ],
)


@ONE_WRITER
def test_a_rename_without_prune_is_refused(old: Mount, new: Mount, replicas: int) -> None:
    shop = Shop()
    shop.files(mounting("db", old, replicas=replicas))
    shop.files(mounting("pg", new, replicas=replicas))
    assert shop.losses[-1].kind == "writer"
    assert "add --prune to remove db first" in shop.losses[-1].text


def test_a_renamed_service_may_have_an_image_of_its_new_name() -> None:
    shop = Shop()
    shop.files(mounting("web", volume(), image="shop-web"))
    assert shop.lost(mounting("app", volume(), image="shop-app")) == WRITER


def test_another_program_may_join_a_service_that_the_files_lack() -> None:
    shop = Shop()
    shop.files(mounting("web", volume()))
    assert shop.lost(running(mounting("worker", volume()), command=("celery",))) == set()


@ONE_WRITER
def test_prune_removes_the_writer_in_the_same_step(old: Mount, new: Mount, replicas: int) -> None:
    shop = Shop()
    shop.files(mounting("db", old, replicas=replicas), mounting("other", volume("other")))
    shop.run("db")
    said = shop.files(mounting("pg", new, replicas=replicas), prunes=True, outgoing=("db",))
    assert "so db is removed first" in said
    assert shop.names() == {"pg", "other"}, "the client removes the rest once all runs"
    assert [task.is_wanted for task in shop.state.tasks] == [False]
    shop.roll_back()
    assert shop.names() == {"db", "other"}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (volume(), volume(read_only=True)),
        (volume(read_only=True), volume()),
        (volume("tmp", role="scratch"), volume("tmp", role="scratch")),
        (bind("/var/run/docker.sock"), bind("/var/run/docker.sock")),
        (bind("/srv/db"), bind("/srv/db2")),
    ],
)
@pytest.mark.parametrize("prunes", [False, True])
def test_services_without_common_data_run_side_by_side(old: Mount, new: Mount, prunes: bool):
    shop = Shop()
    shop.files(mounting("db", old))
    assert "both write" not in shop.files(mounting("pg", new), prunes=prunes)
    assert shop.names() == {"db", "pg"}


def test_the_files_may_name_two_writers() -> None:
    shop = Shop()
    shop.files(mounting("web", volume()))
    assert shop.files(mounting("worker", volume()), kept=("web",), prunes=True) == ""
    assert shop.names() == {"web", "worker"}


def test_an_update_cannot_bring_the_second_writer() -> None:
    shop = Shop()
    shop.files(mounting("db", volume()))
    shop.files(mounting("pg"))
    assert shop.lost(mounting("pg", volume())) == WRITER


def test_a_task_that_an_update_has_not_replaced_yet_is_a_writer() -> None:
    shop = Shop()
    shop.files(mounting("db", volume()))
    shop.run("db")
    shop.files(mounting("db", volume("other")))
    assert shop.lost(mounting("pg", volume())) == WRITER


def test_two_writers_that_run_already_can_be_updated() -> None:
    shop = Shop()
    shop.files(mounting("db", volume()), mounting("pg", volume()))
    assert shop.lost(mounting("pg", volume(), image="i:2")) == set()


def test_global_services_with_different_images_run_side_by_side() -> None:
    shop, mode = Shop(), ServiceMode(global_=GlobalMode())
    shop.files(mounting("db", volume(), mode=mode, image="host:5000/one"))
    other = mounting("pg", volume(), mode=mode, image="host:5000/two")
    assert shop.lost(other) == set()


def test_the_rename_of_a_global_service_needs_prune_even_with_another_tag() -> None:
    shop, mode = Shop(), ServiceMode(global_=GlobalMode())
    shop.files(*(mounting(name, volume(), mode=mode, image=f"{name}:1") for name in ("db", "log")))
    agent = mounting("agent", volume(), mode=mode, image="agent")
    renamed = mounting("pg", volume(), mode=mode, image="db:2")
    assert copy(shop).lost(agent, renamed) == WRITER
    assert "so db is removed first" in shop.files(renamed, kept=("log",), prunes=True)
    assert shop.names() == {"pg", "log"}


def test_a_service_that_has_ended_is_no_writer() -> None:
    shop = Shop()
    shop.files(mounting("migrate1", volume()))
    shop.run("migrate1", TaskState.COMPLETE)
    assert shop.files(mounting("migrate2", volume())) == ""


@pytest.mark.parametrize("how", [{"watch": Watch(prune_services=("db",))}, {"outgoing": ("db",)}])
def test_what_a_client_without_named_prunes_later_is_removed_first(how: dict[str, Any]) -> None:
    shop = Shop()
    shop.files(mounting("db", volume()))
    shop.files(mounting("pg", volume()), named=None, **how)
    assert shop.names() == {"pg"}


def test_a_rollback_never_stops_in_the_middle_of_a_rename_by_an_earlier_client() -> None:
    shop = Shop()
    shop.files(mounting("db", volume()))
    shop.files(mounting("pg", volume()), named=None)
    shop(remove_service, "db")
    shop.deploy(message="pruned")
    with pytest.raises(FailedPrecondition, match="roll back to revision 1 before it"):
        shop.roll_back(2)
    shop.roll_back()
    assert shop.names() == {"db"}


def test_a_rollback_brings_back_a_writer_that_was_added_and_pruned() -> None:
    shop = Shop()
    shop.files(mounting("web", volume()))
    shop.files(mounting("worker", volume()), kept=("web",))
    shop(remove_service, "worker")
    shop.deploy(message="pruned")
    shop.roll_back()
    assert shop.names() == {"web", "worker"}


def test_a_huge_number_of_slots_is_refused_at_once() -> None:
    shop = Shop()
    shop.files(mounting("db", volume()))
    with pytest.raises(ClusterError):
        shop.files(mounting("pg", volume("d-{{.Task.Slot}}"), replicas=10**12))
