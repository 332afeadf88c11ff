"""Deployments fail while a database runs on the data of an interrupted first start."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.executor.first_starts.data_places import DataPlace, interruption_warning
from cluster.executor.first_starts.start_marks import StartMark
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]

DB = {"image": "postgres:17", "volumes": ["data:/data"]}
DATA = {"data": {}}


def find_mark(shop: Shop, directory: Path = Path("/missing")) -> StartMark:
    """Let the task of db report what its node does if it finds the mark of an earlier task."""
    [task] = shop.tasks("db")
    place = DataPlace(directory, "shop_data", "shop_data")
    warning = interruption_warning(task, place, "h1", is_kept=False)
    incomplete = {place.source: warning.problem} if warning.needs_consent else {}
    status = replace(task.status, warnings=(str(warning),), incomplete_data=incomplete)
    shop.cluster.store.put(replace(task, status=status))
    return StartMark(task_id=task.id, spec_version=1, warned_by=task.service_id)


def test_each_deployment_fails_until_one_accepts_the_data(shop: Shop) -> None:
    shop.deploy(volumes=DATA, db=DB)
    mark = find_mark(shop)
    for options in ((), ("--detach",), ("--dry-run",)):
        assert shop.deploy(*options, code=1).endswith(" --accept shop_data\n")
    shop.deploy(code=1, volumes=DATA, db=DB, web={})
    assert not shop.tasks("web")
    shop.deploy("--accept", "data")
    assert mark.is_accepted_by(shop.tasks("db")[0])
    shop.deploy()


def test_the_deployment_that_starts_the_database_fails_too(shop: Shop) -> None:
    shop.cluster.loop.call_later(8, find_mark, shop)
    assert "--accept shop_data" in shop.deploy("--stable", "15s", code=1, volumes=DATA, db=DB)


def test_the_managers_refuse_a_restart_and_allow_a_rollback_and_a_stop(shop: Shop) -> None:
    shop.deploy(volumes=DATA, db=DB)
    shop.deploy(volumes=DATA, db=DB | {"environment": {"A": "1"}})
    find_mark(shop)
    shop.stack("service", "update", "--force", "shop_db", code=1)
    shop.stack("-p", "shop", "restart", code=1)
    shop.stack("rollback", "shop")
    find_mark(shop)
    shop.stack("-p", "shop", "stop")


@pytest.mark.parametrize(("file", "code"), [("PG_VERSION", 1), ("settings.php", 0)])
def test_an_unknown_image_stops_deployments_only_with_a_databases_files(
    shop: Shop, tmp_path: Path, file: str, code: int
) -> None:
    shop.deploy(volumes=DATA, db=DB | {"image": "own"})
    (tmp_path / file).touch()
    find_mark(shop, tmp_path)
    assert "may be incomplete" in shop.deploy(code=code)
