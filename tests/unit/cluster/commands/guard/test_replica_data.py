"""A database gets no second replica on its files, and replicas get no files of their own."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.volumes.choices import choose_volume
from cluster.model.placement import Placement
from cluster.model.services.container import Driver, Mount
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import ServiceSpec, UpdateConfig
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from stack.engine_api.host_paths import same_paths_labels
from tests.support.storage_cases import NFS
from tests.unit.cluster.commands.stack_steps import LABELS
from tests.unit.cluster.commands.storage_steps import Site, bind, mounting, running, volume

FILES = "/var/lib/postgresql/data"
ROWS = volume(target=FILES)
SHARED = volume(target=FILES, role="shared")
ON_NFS = volume("share", FILES, driver=Driver(options=NFS))
ON_HOST = bind("/srv/db", FILES)
FIRST = UpdateConfig(order="start-first")
TWICE = {("replica", "data")}


def server(*mounts: Mount, **more: object) -> ServiceSpec:
    return mounting("db", *(mounts or (ROWS,)), **{"image": "postgres:17", **more})


def one_on_each_node(spec: ServiceSpec) -> ServiceSpec:
    template = replace(spec.task_template, placement=Placement(max_replicas=1))
    return replace(spec, task_template=template)


def with_host_port(spec: ServiceSpec) -> ServiceSpec:
    port = PortConfig(target_port=80, published_port=80, publish_mode="host")
    return replace(spec, endpoint_spec=EndpointSpec(ports=(port,)))


def spread(spec: ServiceSpec) -> Site:
    """Return a site on whose two nodes an earlier release has run the replicas of a service."""
    site = Site()
    site.change("n2", volumes=(NodeVolume(name="data"),))
    site.files(one_on_each_node(spec))
    stored = replace(site.service(spec.name), shares_storage=False)
    stored = replace(stored, spec=replace(stored.spec, task_template=spec.task_template))
    site.state = replace(site.state, services=site.state.services.put(stored))
    return site


@pytest.mark.parametrize("send", [Site.lost, Site.lost_alone])
@pytest.mark.parametrize("mount", [ROWS, SHARED, ON_NFS, ON_HOST])
def test_a_database_is_not_scaled_on_its_files(send, mount: Mount) -> None:
    site = Site()
    assert not send(site, server(mount))
    assert send(site, server(mount, replicas=2)) == {("replica", mount.source)}
    assert "shared" not in site.losses[0].text
    assert not send(site, server(mount, replicas=2, image="postgres:17.1")), "it was accepted"
    assert send(site, server(mount, replicas=3)) == {("replica", mount.source)}


@pytest.mark.parametrize("mount", [ROWS, ON_HOST])
def test_a_database_of_an_unknown_image_is_known_by_its_directory(mount: Mount) -> None:
    assert Site().lost(server(mount, image="ours:1", replicas=2)) == {("replica", mount.source)}


def test_a_database_is_known_by_its_files() -> None:
    site = Site()
    site.files(server(volume(), image="ours:1"))
    site.change("n1", volumes=(NodeVolume(name="data", databases=(".",)),))
    assert site.lost(server(volume(), image="ours:1", replicas=2)) == TWICE


@pytest.mark.parametrize(
    "spec",
    [
        server(volume("data-{{.Task.Slot}}", FILES), volume("plugins", "/plugins"), replicas=3),
        running(server(replicas=3), env=(f"PGDATA={FILES}/{{{{.Task.Slot}}}}",)),
        server(volume(role="scratch"), image="redis:7", replicas=3),
        server(volume(target="/etc/redis"), image="redis:7", replicas=3),
        running(server(replicas=2), args=("pg_dump",)),
        server(volume(), image="shop:1", replicas=3),
        server(update_config=FIRST),
        server(ON_HOST, update_config=FIRST),
    ],
)
def test_what_gives_no_files_a_second_server_passes(spec: ServiceSpec) -> None:
    assert not Site().lost(spec)


@pytest.mark.parametrize("key", ["update_config", "rollback_config"])
@pytest.mark.parametrize("mount", [SHARED, ON_NFS, ON_HOST])
def test_start_first_is_refused_where_it_would_take_effect(mount: Mount, key: str) -> None:
    site = Site()
    settings = {key: FIRST, "labels": {**LABELS, **same_paths_labels(["/srv/db"])}}
    twice = {("replica", mount.source)}
    assert site.lost(server(mount, **settings)) == twice
    assert not site.lost(server(mount, **settings)), "no task is replaced"
    assert site.lost(server(mount, image="postgres:17.1", **settings)) == twice


def test_a_rollback_adds_no_replica_to_a_database() -> None:
    site = Site()
    site.files(server(replicas=2))
    site.files(server())
    site.roll_back()
    assert {(loss.kind, loss.name) for loss in site.losses} == TWICE


def test_spread_members_go_on_but_never_meet_on_one_volume() -> None:
    members = one_on_each_node(server(replicas=2))
    assert not spread(members).lost(one_on_each_node(server(replicas=3, image="postgres:17.1")))
    assert spread(members).lost(server(replicas=2)) == TWICE
    assert not spread(server(replicas=2)).lost(server(replicas=2, image="postgres:17.1"))
    site = spread(server(replicas=2))
    site.record(volume_homes={"data": VolumeHome(node_id="n1", node_name="n1")})
    assert site.lost(server(SHARED, replicas=2)) >= TWICE


def test_spread_members_start_again_after_their_stack_was_removed() -> None:
    members = one_on_each_node(server(replicas=2))
    site = spread(members)
    site.remove()
    assert not site.lost(members)
    assert not site.service("db").shares_storage


@pytest.mark.parametrize("limited", [one_on_each_node, with_host_port])
@pytest.mark.parametrize("mount", [volume(), volume(read_only=True), bind("/srv/up")])
def test_replicas_that_cannot_fit_the_node_of_their_data_are_refused(limited, mount: Mount) -> None:
    site = Site()
    site.files(limited(mounting("web", mount)))
    with pytest.raises(FailedPrecondition, match="must run on one node"):
        site.lost_alone(limited(mounting("web", mount, replicas=2)))
    assert site.service("web").spec.replicas == 1


@pytest.mark.parametrize(
    "mount", [volume(role="scratch"), replace(ON_NFS, target="/up"), bind("/etc/nginx.conf")]
)
def test_limited_replicas_without_common_data_pass(mount: Mount) -> None:
    assert not Site().lost(one_on_each_node(mounting("web", mount, replicas=2)))


def test_a_writer_is_refused_whose_readers_cannot_fit_its_node() -> None:
    site = Site()
    site.files(with_host_port(mounting("web", replace(ON_HOST, read_only=True), replicas=2)))
    with pytest.raises(FailedPrecondition, match="service web must run on one node"):
        site.lost_alone(mounting("app", ON_HOST))


def test_spread_replicas_get_no_further_volume() -> None:
    site = spread(mounting("web", volume(), replicas=2))
    with pytest.raises(FailedPrecondition, match="stack volume use data NODE"):
        site.files(mounting("web", volume(), volume("up", "/up"), replicas=2))
    site.files(mounting("web", volume(role="scratch"), volume("up", "/up"), replicas=2))
    assert site.service("web").shares_storage


@pytest.mark.parametrize("is_removed", [False, True])
def test_replicas_lose_sight_of_no_files_before_a_choice(is_removed: bool) -> None:
    for is_chosen in (False, True):
        site = spread(mounting("web", volume(), replicas=2))
        if is_chosen:
            site(choose_volume, "data", site.state.node("n2"))
        if is_removed:
            site.remove()
        lost = site.lost(mounting("web", volume(), replicas=2 if is_removed else 1))
        assert lost == (set() if is_chosen else {("data", "data")})
