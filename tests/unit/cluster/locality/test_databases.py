"""A service is known as a database by what nodes see in the volumes that it writes to."""

from msgspec.structs import replace

from cluster.locality.databases import is_database_service
from cluster.locality.homes import is_known_empty, report_volumes, set_home
from cluster.locality.renewal import is_renewable
from cluster.model.services.container import Mount
from cluster.model.services.service import ServiceSpec
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from tests.unit.cluster.commands.storage_steps import Shop, mounting, volume
from tools.support.builders import make_cluster

PGDATA = "/var/lib/postgresql/data"
OWN_DATABASE = mounting("db", volume(target=PGDATA))


def reporting(*specs: ServiceSpec, **seen) -> Shop:
    """Return a cluster with these services, whose first node has seen this in the volume "data"."""
    shop = Shop()
    shop(lambda tx: tx.create(make_cluster()))
    if specs:
        shop.files(*specs)
    node = shop.state.node("n1")
    shop(set_home, "data", VolumeHome(node_id=node.id, node_name="n1"))
    shop(report_volumes, node, [NodeVolume(name="data", **seen)])
    return shop


def part(path: str, target: str) -> Mount:
    mount = volume(target=target)
    return replace(mount, volume_options=replace(mount.volume_options, subpath=path))


def test_an_own_image_is_known_by_its_data_also_after_the_node_is_gone() -> None:
    assert not is_database_service(reporting(OWN_DATABASE).state, OWN_DATABASE)
    shop = reporting(OWN_DATABASE, databases=(".",))
    assert is_database_service(shop.state, OWN_DATABASE)
    shop(lambda tx: tx.delete(tx.state.node("n1")))
    assert is_database_service(shop.state, OWN_DATABASE)


def test_the_same_service_under_another_name_is_a_database_too() -> None:
    state = reporting(OWN_DATABASE, databases=(".",)).state
    assert is_database_service(state, replace(OWN_DATABASE, name="pg"))


def test_sidecars_on_the_files_of_a_database_are_none() -> None:
    sidecar = mounting("saver", volume(target="/source"))
    state = reporting(OWN_DATABASE, sidecar, databases=(".",)).state
    reader = mounting("reader", volume(target=PGDATA, read_only=True))
    tool = mounting("tool", volume(target=PGDATA), image="offen/docker-volume-backup")
    specs = (OWN_DATABASE, sidecar, reader, tool)
    assert [one.name for one in specs if is_database_service(state, one)] == ["db"]


def test_only_the_service_of_the_part_of_a_volume_with_the_files_is_a_database() -> None:
    database = mounting("db", part("db", "/srv/db"))
    whole = mounting("web", volume(target="/app"))
    state = reporting(database, whole, databases=("db",)).state
    specs = (database, whole, mounting("uploads", part("uploads", "/srv/db")))
    assert [one.name for one in specs if is_database_service(state, one)] == ["db"]


def test_an_empty_volume_is_known_while_its_node_answers_and_is_never_made_anew() -> None:
    assert not is_known_empty(reporting(OWN_DATABASE).state, "data")
    shop = reporting(OWN_DATABASE, is_empty=True)
    assert is_known_empty(shop.state, "data")
    assert not is_renewable(shop.state, "data")
    node = shop.state.node("n1")
    shop(lambda tx: tx.update(replace(node, status=replace(node.status, state="down"))))
    assert not is_known_empty(shop.state, "data")
