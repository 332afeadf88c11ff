"""A change that leaves written data behind is a loss, and ordinary changes of storage are none."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.services import remove_service, roll_back_service
from cluster.locality.homes import set_home
from cluster.model.ids import NodeId
from cluster.model.services.container import Driver, Mount
from cluster.model.services.service import ServiceSpec
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.extensions import ContainerExtensions, Extensions, VolumeFill, label_text
from stack.engine_api.host_paths import held_paths_labels, same_paths_labels
from stack.engine_api.path_records import PathRecord
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.commands.stack_steps import LABELS
from tests.unit.cluster.commands.storage_steps import Site, bind, mounting, running, volume

ANONYMOUS = anonymous_name("db", 1, "/data")
DATA = {("data", "data")}


def with_path(name: str, path: str) -> ServiceSpec:
    """The service "db" with the volume of a path at /data."""
    spec = mounting("db", volume(name))
    fills = ContainerExtensions(volume_fills=(VolumeFill(volume=name, path=path),))
    return replace(
        spec, labels={**spec.labels, EXTENSION_LABEL: label_text(Extensions(container=fills))}
    )


def nfs(device: str, server: str) -> dict[str, str]:
    return {"type": "nfs", "device": device, "o": f"addr={server}"}


@pytest.mark.parametrize("how", ["files", "one by one", "after down", "after its removal"])
@pytest.mark.parametrize(
    "mounts",
    [
        (volume("rows"),),
        (volume("rows", "/var/lib/rows"),),
        (volume("data-{{.Task.Slot}}"),),
        (volume(target="/other"),),
        (volume("rows"), volume(target="/old")),
        (volume(), volume("part", "/data/part")),
        (bind("/srv/db"),),
        (Mount(type="tmpfs", target="/data"),),
        (Mount(type="volume", target="/data"),),
        (),
    ],
)
def test_a_service_must_get_its_data_where_it_had_it(mounts: tuple[Mount, ...], how: str) -> None:
    site = Site()
    site.files(mounting("db", volume()), mounting("web"))
    if how == "after down":
        site.remove()
    if how == "after its removal":
        site(remove_service, "db")
    if how == "one by one":
        assert site.lost_alone(mounting("db", *mounts)) == DATA
    else:
        assert site.lost(mounting("db", *mounts), kept=("web",)) == DATA
    assert site.lost(mounting("db", *mounts, image="i:2"), kept=("web",)) == set(), "only once"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ((volume(),), (volume(), volume("more", "/more"))),
        ((volume(),), (volume(), volume("logs", "/data/logs"))),
        ((volume(),), (volume(read_only=True),)),
        ((volume(),), (volume(role="scratch"),)),
        ((volume(),), (volume(role="shared", target="/data/"),)),
        ((volume(read_only=True),), (volume("rows", read_only=True),)),
        ((volume(role="scratch"),), ()),
        ((volume("never-created"),), (volume("rows"),)),
        ((volume(target="/var/log/nginx"),), ()),
        ((bind("/srv/logs", "/app/logs"),), ()),
        ((bind("/var/run/docker.sock"),), ()),
        ((bind("/srv/a.conf", "/etc/a.conf"),), (bind("/srv/b.conf", "/etc/a.conf"),)),
        ((bind("/srv/app/db", "/app/db"),), (bind("/srv/app", "/app"),)),
    ],
)
def test_ordinary_changes_of_mounts(old: tuple[Mount, ...], new: tuple[Mount, ...]) -> None:
    site = Site()
    site.files(mounting("db", *old))
    assert site.lost(mounting("db", *new)) == set()


@pytest.mark.parametrize(
    ("options", "expected"),
    [(nfs(":/x", "a,rw"), set()), (nfs(":/y", "a"), DATA), (nfs(":/x", "b"), DATA)],
)
def test_a_share_may_be_renamed(options: dict[str, str], expected: set[tuple[str, str]]) -> None:
    site = Site()
    site.change("n1", volumes=(NodeVolume(name="data", options=nfs(":/x", "a")),))
    site.files(mounting("db", volume(driver=Driver(name="local", options=nfs(":/x", "a")))))
    renamed = volume("renamed", driver=Driver(name="local", options=options))
    assert site.lost(mounting("db", renamed)) == expected


@pytest.mark.parametrize(("image", "expected"), [("web:1", set()), ("redis:7", DATA)])
def test_an_empty_named_volume_may_be_left_but_not_by_a_database(image: str, expected: Any) -> None:
    site = Site()
    site.files(mounting("db", volume(), image=image))
    site.change("n1", volumes=(NodeVolume(name="data", is_empty=True),))
    assert site.lost(mounting("db", volume("rows"), image=image)) == expected


@pytest.mark.parametrize("is_node_gone", [False, True])
@pytest.mark.parametrize("content", ["given", "empty", "written", ""])
def test_only_written_or_unknown_content_is_data(content: Any, is_node_gone: bool) -> None:
    site = Site()
    site.files(mounting("db", volume()))
    site.change("n1", volumes=(NodeVolume(name="data", content=content),))
    site(set_home, "data", VolumeHome(node_id=NodeId("n1"), node_name="n1", content=content))
    if is_node_gone:
        site(lambda tx: tx.delete(tx.state.node("n1")))
    assert bool(site.lost(mounting("db", volume("other")))) == (content in {"written", ""})


@pytest.mark.parametrize("state", [TaskState.RUNNING, TaskState.REJECTED])
def test_a_path_has_data_once_a_container_has_run_with_it(state: TaskState) -> None:
    site = Site()
    site.files(mounting("db", bind("/srv/db")))
    site.run("db", state)
    expected = {("data", "/srv/db")} if state is TaskState.RUNNING else set()
    assert site.lost(mounting("db", bind("/srv/other"))) == expected


def test_a_path_may_be_declared_to_be_on_all_nodes() -> None:
    site = Site()
    site.files(mounting("db", bind("/srv/db")))
    labels = LABELS | same_paths_labels(["/srv/db"])
    assert site.lost(mounting("db", bind("/srv/db"), labels=labels)) == set()


def test_scaling_down_loses_nothing_but_each_replicas_volume_counts() -> None:
    site = Site()
    site.change("n1", volumes=(NodeVolume(name="d-2"),))
    site.files(mounting("db", volume("d-{{.Task.Slot}}"), replicas=3))
    assert site.lost_alone(mounting("db", volume("d-{{.Task.Slot}}"))) == set()
    site.files(mounting("db", volume("d-{{.Task.Slot}}"), replicas=3))
    assert site.lost(mounting("db", volume("e-{{.Task.Slot}}"), replicas=3)) == {("data", "d-2")}


@pytest.mark.parametrize(("image", "expected"), [("app", set()), ("postgres", DATA)])
def test_a_volume_may_pass_to_another_service_unless_it_has_a_database(
    image: str, expected: set[tuple[str, str]]
) -> None:
    site = Site()
    site.files(mounting("one", volume(), image=image))
    assert site.lost(mounting("one", image=image), mounting("two", volume())) == expected


def test_a_helper_on_the_old_volume_does_not_excuse_a_new_one() -> None:
    site = Site()
    site.files(mounting("db", volume()), mounting("saver", volume()))
    assert site.lost(mounting("db", volume("rows")), kept=("saver",)) == DATA


@pytest.mark.parametrize("how", ["prune", "orphan", "after down", "one by one"])
def test_a_service_that_is_renamed_with_its_volume(how: str) -> None:
    site = Site()
    site.files(mounting("db", volume()), mounting("web"))
    renamed = mounting("pg", volume("rows"))
    if how == "after down":
        site.remove()
    if how == "one by one":
        site(remove_service, "db")
        assert site.lost_alone(renamed) == DATA
    else:
        assert site.lost(renamed, kept=("web",), prunes=how == "prune") == DATA
    assert "set `name: data`" in site.losses[0].text


@pytest.mark.parametrize(
    "specs", [(), (mounting("s3", volume("objects"), image="minio"),), (mounting("pg", volume()),)]
)
def test_pruning_takes_nothing_away(specs: tuple[ServiceSpec, ...]) -> None:
    site = Site()
    site.files(mounting("db", volume()), mounting("web"))
    assert site.lost(*specs, kept=("web",), prunes=True) == set()


def test_a_removed_stack_may_return_as_it_was() -> None:
    site = Site()
    site.files(mounting("db", volume()))
    site.remove()
    assert site.lost(mounting("db", volume(), image="i:2")) == set()


def test_a_path_of_the_project_is_named_as_in_the_files() -> None:
    site = Site()
    site.files(with_path("data", "uploads"))
    assert site.lost(with_path("media", "media")) == {("data", "./uploads")}
    assert "data" in site.losses[0].other_names


@pytest.mark.parametrize("is_of_stack", [True, False])
@pytest.mark.parametrize(("newer", "expected"), [("data", ["data"]), ("unused", [])])
def test_a_rollback_by_hand_may_not_leave_written_data(
    newer: str, expected: list[str], is_of_stack: bool
) -> None:
    site = Site()
    site.files(mounting("db", volume("first")))
    site.files(mounting("db", volume(newer)))
    if is_of_stack:
        site.roll_back()
    else:
        site(roll_back_service, "db", site.service("db").meta.version)
    assert [loss.name for loss in site.losses] == expected


@pytest.mark.parametrize(("directory", "is_lost"), [("/srv/db", False), ("/srv/other", True)])
def test_a_bind_mount_may_become_the_volume_that_took_it_over(
    directory: str, is_lost: bool
) -> None:
    site = Site()
    site.files(mounting("db", bind("/srv/db")))
    record = PathRecord(path="db", kind="volume", volume="data", directory=directory, node_id="n1")
    site.record(project_paths={"shop": (record,)})
    assert bool(site.lost(with_path("data", "db"))) == is_lost
    site.roll_back()
    assert bool(site.losses) == is_lost


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(("path", "is_lost"), [("db", False), ("renamed", True)])
def test_the_trial_before_a_bind_mount_is_taken_over_finds_no_loss_either(
    is_recorded: bool, path: str, is_lost: bool
) -> None:
    site = Site()
    held = held_paths_labels({"/srv/db": "n1"})
    site.files(mounting("db", bind("/srv/db"), labels=LABELS | held))
    if is_recorded:
        site.record(
            project_paths={"shop": (PathRecord(path="db", kind="bind", directory="/srv/db"),)}
        )
    assert bool(site.lost(with_path("new", path))) == is_lost


@pytest.mark.parametrize(("name", "expected"), [("data", DATA), ("unused", set())])
def test_the_host_name_must_stay_on_written_data(name: str, expected: set[tuple[str, str]]) -> None:
    site = Site()
    site.files(running(mounting("mq", volume(name)), hostname="one"))
    assert site.lost(running(mounting("mq", volume(name)), hostname="two")) == expected


def with_anonymous(content: Any) -> Site:
    site = Site()
    site.files(mounting("db"))
    labels = anonymous_labels("shop", "db", 1, "/data")
    site.change("n1", volumes=(NodeVolume(name=ANONYMOUS, labels=labels, content=content),))
    return site


@pytest.mark.parametrize("was_removed", [False, True])
@pytest.mark.parametrize(
    "spec",
    [
        mounting("db", volume("rows")),
        mounting("db", volume("rows", "/data/db")),
        mounting("db", bind("/srv/db")),
        running(mounting("db"), hostname="other"),
        mounting("pg"),
    ],
)
def test_anonymous_data_must_stay_in_sight(spec: ServiceSpec, was_removed: bool) -> None:
    site = with_anonymous("written")
    if was_removed:
        site.remove()
    assert site.lost(spec, prunes=True) == {("data", ANONYMOUS)}


@pytest.mark.parametrize(
    ("content", "spec"),
    [
        ("given", mounting("db", volume("rows"))),
        ("written", mounting("db", volume("rows", "/database"))),
        ("written", mounting("db", volume(ANONYMOUS))),
        ("written", mounting("db", bind("/srv/a.conf", "/data/a.conf"))),
        ("written", mounting("other", image="other")),
    ],
)
def test_changes_that_hide_no_anonymous_data(content: str, spec: ServiceSpec) -> None:
    assert with_anonymous(content).lost(spec, prunes=True) == set()


def test_a_mount_within_anonymous_data_hides_nothing_of_a_service_that_arrives_with_both() -> None:
    site = with_anonymous("written")
    site.remove()
    site(lambda tx: [tx.delete(revision) for revision in tx.state.revisions])
    assert site.lost(mounting("db", volume("rows", "/data/db"))) == set()
