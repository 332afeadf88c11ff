"""Storage that tasks on several nodes each have for themselves is found, if it should be one."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.features.doctor.findings.cluster import findings
from cluster.features.doctor.findings.storage import storage_findings
from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, Driver, Mount, VolumeOptions
from cluster.model.services.service import Service
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from stack.engine_api.host_paths import PATH_LABEL, same_paths_labels
from stack.engine_api.well_known import NAMESPACE_LABEL, SCRATCH, VOLUME_LABEL
from tools.support.builders import (
    make_cluster,
    make_node,
    make_service,
    make_state,
    make_task,
    seconds,
)


def volume(name: str = "data", **options: Any) -> Mount:
    return Mount(source=name, target=f"/{name}", volume_options=VolumeOptions(**options))


def path(source: str = "/srv/up", **options: Any) -> Mount:
    return Mount(type="bind", source=source, target="/up", **options)


DATA = volume()
TMPFS = volume(driver_config=Driver(name="local", options={"type": "tmpfs", "device": "tmpfs"}))
NFS = volume(driver_config=Driver(name="local", options={"type": "nfs", "device": ":/x"}))


def service(name: str, *mounts: Mount, **options: Any) -> Service:
    plain = make_service(name, **options)
    container = ContainerSpec(image="i", mounts=mounts)
    template = replace(plain.spec.task_template, container_spec=container)
    return replace(plain, spec=replace(plain.spec, task_template=template))


def running_as(image: str, *env: str) -> Service:
    plain = service("worker", replicas=2, labels={NAMESPACE_LABEL: "shop"})
    container = ContainerSpec(image=image, env=env, mounts=(DATA,))
    template = replace(plain.spec.task_template, container_spec=container)
    return replace(plain, spec=replace(plain.spec, task_template=template))


def found(*placed: tuple[Service, str], **homes: str) -> list[tuple[str, str, str]]:
    return [(one.node, one.text, one.remedy) for one in findings_with(*placed, **homes)]


def findings_with(*placed: tuple[Service, str], **homes: str) -> list:
    """With tasks on the nodes a, b and c, one for each letter, and these homes of volumes."""
    nodes = [replace(make_node(one), volumes=(NodeVolume(name="other"),)) for one in "abc"]
    recorded = {name: VolumeHome(node_id=NodeId(on), node_name=on) for name, on in homes.items()}
    tasks = [
        make_task(f"{one.id}{slot}", one, slot=slot, node=node)
        for one, letters in placed
        for slot, node in enumerate(letters, 1)
    ]
    cluster = replace(make_cluster(), volume_homes=recorded)
    state = make_state(cluster, *nodes, *(one for one, _ in placed), *tasks)
    return list(storage_findings(state))


@pytest.mark.parametrize("mount", [TMPFS, volume(labels={VOLUME_LABEL: SCRATCH})])
def test_a_temporary_volume_on_two_nodes_is_gathered_at_the_service_with_data(mount: Mount) -> None:
    nginx, php = service("nginx", mount), service("php", mount, volume("rows"))
    assert found((nginx, "a"), (php, "a"), rows="a") == []
    assert found((nginx, "a"), (php, "b"), rows="b") == [
        (
            "b",
            "volume data is split: tasks of nginx on a do not see what it has on b",
            "run `stack service scale nginx=0 && stack service scale nginx=1`",
        )
    ]


def test_other_volumes_of_a_service_are_moved_with_it() -> None:
    one, other = service("one", TMPFS, volume("x")), service("other", TMPFS, volume("y"))
    [(_, _, remedy)] = found((one, "a"), (other, "b"), x="a", y="b")
    assert "other=0 && stack volume move y a && stack service scale other=1" in remedy


@pytest.mark.parametrize(
    ("first", "second", "name"),
    [
        (DATA, DATA, "data"),
        (path(), path(), "/srv/up"),
        (path(), path("/srv/up/part", read_only=True), "/srv/up"),
    ],
)
def test_data_on_two_nodes_is_chosen_and_nothing_is_removed(
    first: Mount, second: Mount, name: str
) -> None:
    [(node, text, remedy)] = found((service("app", first), "a"), (service("worker", second), "b"))
    assert (node, text.partition(": ")[2]) == (
        "a",
        "tasks of worker on b do not see what it has on a",
    )
    assert f"worker=0 && stack volume use {name} a && " in remedy
    assert remedy.endswith("what was written on b stays there, and is not merged")


@pytest.mark.parametrize(
    ("workers", "advice"),
    [
        (service("worker", DATA, replicas=2), "run `stack volume use data NODE`;"),
        (service("worker", path(), replicas=2), "run `stack volume use /srv/up NODE`;"),
        (service("worker", DATA, replicas=2, max_replicas=1), "without max_replicas_per_node: 1"),
        (running_as("postgres:17"), "scale worker=0 && stack volume use data NODE && stack"),
    ],
)
def test_spread_replicas_are_an_error(workers: Service, advice: str) -> None:
    [spread] = findings_with((workers, "ab"))
    assert spread.severity == "error"
    assert advice in spread.remedy
    assert "shared" not in spread.remedy
    assert not found((workers, "aa"))


def test_members_that_replicate_each_other_may_be_spread() -> None:
    assert not found((running_as("cassandra:5", "CASSANDRA_SEEDS=tasks.worker"), "ab"))
    assert found((running_as("shop:1", "SITE=http://worker:8000"), "ab"))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (service("one", DATA, replicas=2), service("other", DATA, replicas=2)),
        (service("one", DATA), service("other", DATA, is_global=True)),
        (service("one", NFS), service("other", NFS)),
        (service("one", volume("d-{{.Node.ID}}")), service("other", volume("d-{{.Node.ID}}"))),
        (service("one", path(read_only=True)), service("other", path(read_only=True))),
        (service("one", path("/var/run/docker.sock")), service("other", path("/var/run"))),
        (service("one", path(), labels=same_paths_labels(["/srv/up"])), service("other", path())),
    ],
)
def test_storage_that_each_node_is_meant_to_have_is_no_finding(
    first: Service, second: Service
) -> None:
    assert found((first, "a"), (second, "b")) == []


def test_a_path_on_a_network_file_system_is_no_finding() -> None:
    one, other, node = service("one", path()), service("other", path()), make_node("a")
    assert node.description is not None
    node = replace(node, description=replace(node.description, network_mounts=("/srv",)))
    tasks = make_task("t1", one, node="a"), make_task("t2", other, node="b")
    assert not list(storage_findings(make_state(node, make_node("b"), one, other, *tasks)))


@pytest.mark.parametrize(
    ("has_left", "words"), [(True, "give its data up"), (False, "the data of")]
)
def test_advice_to_remove_a_node_that_is_unreported_since_a_restore_names_the_data(
    *, has_left: bool, words: str
) -> None:
    node = make_node("a")
    status = replace(node.status, state="down", has_left=has_left)
    state = make_state(make_cluster(), replace(node, status=status, is_unreported=True))
    [remedy] = [one.remedy for one in findings(state, {}, seconds(1)) if "node rm" in one.remedy]
    assert words in remedy


@pytest.mark.parametrize(
    ("reported", "warns"),
    [
        ({"content": "written"}, True),
        ({"content": "given"}, False),
        ({"content": "written", "directory": "/srv/up"}, False),
        ({"content": "written", "labels": {NAMESPACE_LABEL: "other", PATH_LABEL: "up"}}, False),
    ],
)
def test_a_service_on_a_directory_whose_path_has_a_volume_with_data_is_named(
    reported: dict[str, Any], warns: bool
) -> None:
    web = service("web", path())
    web = replace(web, spec=replace(web.spec, labels={NAMESPACE_LABEL: "shop"}))
    labels = {NAMESPACE_LABEL: "shop", PATH_LABEL: "up"}
    converted = NodeVolume(**{"name": "shop_dir-up", "labels": labels, **reported})
    node = replace(make_node("a"), volumes=(converted,))
    state = make_state(make_cluster(), node, web, make_task("task", web, node="a"))
    remedies = [one.remedy for one in storage_findings(state)]
    assert len(remedies) == warns
    assert all("`stack deploy --use-volume ./up`" in one for one in remedies)
