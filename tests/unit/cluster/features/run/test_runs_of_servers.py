"""A one-off task starts no second server on the files of its own service."""

import pytest

from cluster.commands.deployments.stacks import Deployment, WantedService
from cluster.errors import FailedPrecondition
from cluster.features.run.rules import RunOptions, create_run
from tests.unit.cluster.commands.storage_steps import Site, mounting, running, volume
from tools.support.builders import counting_ids

DATABASE = mounting("db", volume(target="/var/lib/postgresql/data"), image="postgres:17")


def run(site: Site, *args: str) -> None:
    wanted = Deployment(services=(WantedService(spec=running(DATABASE, args=args)),))
    site(create_run, wanted, counting_ids("run"), RunOptions())


def test_a_server_with_other_options_is_refused_and_a_client_runs() -> None:
    site = Site()
    site.files(DATABASE)
    site.run("db")
    with pytest.raises(FailedPrecondition, match="stack stop"):
        run(site, "postgres", "--single")
    run(site, "psql")
    assert [task.spec.container.args for task in site.state.tasks if task.one_off] == [("psql",)]
