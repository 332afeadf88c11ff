"""A one-off task gets no storage for which its service would be refused."""

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.stacks import Deployment, WantedService
from cluster.features.run.rules import RunOptions, create_run
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import ReplicatedJobMode, ServiceMode
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeBackup
from stack.engine_api.well_known import MANUAL_JOB_LABEL, NAMESPACE_LABEL
from tests.unit.cluster.commands.storage_steps import Site, external, mounting, running, volume
from tools.support.builders import counting_ids

PGDATA = "/var/lib/postgresql/data"


def lost_by_run(site, spec, *args):
    """Run a service with its own command, or with `args`; return the losses' kinds and names."""
    wanted = Deployment(services=(WantedService(spec=running(spec, args=args)),))
    site(create_run, wanted, counting_ids("run"), RunOptions(has_own_command=not args))
    return {(loss.kind, loss.name) for loss in site.losses}


def postgres(name):
    return mounting(name, volume(target=PGDATA), image="postgres:17")


def test_a_run_does_not_create_a_missing_external_volume() -> None:
    web = mounting("web", external("rows"))
    assert lost_by_run(Site(), web, "migrate") == {("empty", "rows")}
    assert lost_by_run(Site(), mounting("web", external("data")), "migrate") == set()


def test_a_run_does_not_create_a_volume_that_is_gone_but_has_backups() -> None:
    site = Site()
    site.change("n2", backups=(VolumeBackup(volume="rows", id="first", taken_at=Timestamp(1)),))
    assert lost_by_run(site, mounting("web", volume("rows")), "migrate") == {("empty", "rows")}


def test_a_run_needs_no_consent_for_what_its_service_has() -> None:
    site = Site()
    web = mounting("web", external("rows"))
    assert site.lost(web)
    assert lost_by_run(site, web, "migrate") == set()


def test_a_run_does_not_write_to_the_volume_of_another_stack() -> None:
    site = Site()
    labels = {NAMESPACE_LABEL: "other"}
    theirs = Mount(source="data", target="/data", volume_options=VolumeOptions(labels=labels))
    site.lost_alone(mounting("other_web", theirs, labels=labels))
    assert lost_by_run(site, mounting("web", volume()), "migrate") == {("writer", "data")}


@pytest.mark.parametrize(
    ("args", "is_refused"),
    [((), True), (("postgres", "--single"), True), (("psql",), False), (("./look.sh",), False)],
)
def test_a_run_of_a_renamed_database_starts_no_second_server(args, is_refused) -> None:
    site = Site()
    site.files(postgres("db"))
    assert lost_by_run(site, postgres("pg"), *args) == (
        {("writer", "data")} if is_refused else set()
    )


def test_a_database_that_is_not_deployed_may_run_alone() -> None:
    assert lost_by_run(Site(), postgres("db")) == set()


@pytest.mark.parametrize(
    "tool",
    [
        replace(postgres("check"), mode=ServiceMode(replicated_job=ReplicatedJobMode())),
        replace(postgres("check"), labels={NAMESPACE_LABEL: "shop", MANUAL_JOB_LABEL: "true"}),
        running(postgres("check"), command=("./check.sh",)),
    ],
    ids=["mode", "jobs", "script"],
)
def test_a_tool_runs_on_the_files_of_a_database(tool) -> None:
    site = Site()
    site.files(postgres("db"))
    assert lost_by_run(site, tool) == set()


def test_a_run_may_work_on_other_storage_than_its_service() -> None:
    site = Site()
    site.files(mounting("web", volume()))
    site.run("web")
    assert lost_by_run(site, mounting("web", volume("trial")), "migrate") == set()
