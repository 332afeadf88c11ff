"""Without an option, ``stack`` refuses to start a service without its data, and says what helps."""

import re

import pytest

from cluster.locality.homes import homes_of
from cluster.model.tasks.host_names import first_host_name
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]

ROWS = {"rows": "1"}


def with_rows(shop: Shop, **settings: object) -> list[str]:
    """Deploy a service that has written to its volume, and return its tasks."""
    shop.describe({"data": settings}, db=["data:/data"])
    shop.deploy()
    shop.container_writes("shop_data", ROWS)
    return shop.task_ids("db")


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_renamed_volume_is_refused_until_it_has_its_former_name(
    shop: Shop, is_removed: bool
) -> None:
    with_rows(shop)
    if is_removed:
        shop.stack("rm", "shop")
    before = shop.task_ids("db")
    shop.describe({"pgdata": {}}, db=["pgdata:/data"])
    said = shop.deploy(code=1)
    assert "--accept shop_data" in said
    assert shop.task_ids("db") == before
    [name] = re.findall(r"`name: (\S+)`", said)
    shop.describe({"pgdata": {"name": name}}, db=["pgdata:/data"])
    shop.deploy()
    assert shop.mounts("db") == {"/data": "shop_data"}


def test_only_its_own_name_accepts_the_loss_of_a_volume(shop: Shop) -> None:
    with_rows(shop)
    shop.describe({"pgdata": {}}, db=["pgdata:/data"])
    shop.deploy("--accept", "pgdata", code=1)
    shop.deploy("--accept", "data")
    assert shop.mounts("db") == {"/data": "shop_pgdata"}
    assert shop.files("shop_data") == ROWS


def test_a_missing_external_volume_is_refused(shop: Shop) -> None:
    shop.describe({"data": {"external": True}}, db=["data:/data"])
    assert "--accept data" in shop.deploy(code=1)
    assert not list(shop.cluster.state.services)


def test_a_file_may_write_down_the_generated_host_name_of_a_service(shop: Shop) -> None:
    shop.deploy(mq=["./data:/data"])
    shop.container_writes("shop_dir-data", ROWS)
    shop.deploy(code=1, mq={"hostname": "mq", "volumes": ["./data:/data"]})
    shop.deploy(mq={"hostname": first_host_name(shop.tasks("mq")[0]), "volumes": ["./data:/data"]})


def test_another_hostname_on_written_data_is_refused(shop: Shop) -> None:
    shop.deploy(mq={"hostname": "mq", "volumes": ["./data:/data"]})
    shop.container_writes("shop_dir-data", ROWS)
    assert "--accept ./data" in shop.deploy(code=1, mq=["./data:/data"])


def test_a_mount_over_anonymous_data_is_refused_unless_that_is_discarded(shop: Shop) -> None:
    shop.deploy(db=["/data"])
    [name] = {one.name for node in shop.cluster.state.nodes for one in node.volumes or ()}
    [host] = shop.nodes("db")
    storage = shop.cluster.hosts[host].storage
    shop.write(ROWS, storage.top(name))
    storage.look_soon(name)
    shop.cluster.run_for(3)
    shop.describe({"data": {}}, db=["data:/data"])
    assert f"--accept {name}" in shop.deploy(code=1)
    shop.deploy("-V")
    assert shop.mounts("db") == {"/data": "shop_data"}


def test_a_volume_that_is_gone_and_has_a_backup_takes_over_a_nodes_directory(shop: Shop) -> None:
    mount = {"type": "bind", "source": "./data", "target": "/data", "x-stack": {"backups": 1}}
    shop.deploy(db=[mount])
    shop.container_writes("shop_dir-data", ROWS)
    shop.stack("backup", "run", "shop_dir-data")
    shop.stack("rm", "shop")
    shop.stack("volume", "rm", "shop_dir-data")
    shop.move("server", machine="h1")
    assert "--accept ./data" in shop.deploy(code=1)
    shop.write({"data/rows": "by Compose"})
    shop.deploy()
    assert shop.files("shop_dir-data") == {"rows": "by Compose"}


def test_a_volume_that_is_gone_is_deployed_once_its_backup_is_restored(shop: Shop) -> None:
    with_rows(shop, **{"x-stack": {"backups": 1}})
    shop.stack("backup", "run", "shop_data")
    shop.stack("rm", "shop")
    shop.stack("volume", "rm", "shop_data")
    [command] = re.findall(r"`stack (backup restore [^`]+)`", shop.deploy(code=1))
    shop.stack(*command.split())
    shop.deploy()
    assert homes_of(shop.cluster.state)["shop_data"].origin is not None
