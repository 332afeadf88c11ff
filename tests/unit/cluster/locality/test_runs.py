"""A one-off task with the command of a service is a writer like the service's own."""

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.stacks import Deployment, WantedService
from cluster.dispatcher.assignments import Assignments
from cluster.errors import FailedPrecondition
from cluster.features.run.rules import RunOptions, create_run, end_runs, start_run
from cluster.features.volumes.paths import use_path
from cluster.locality.runs import contested
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from tests.simulation.storage_hosts import one_writer
from tests.support.storage_cases import NFS, bind, mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts, anonymous, path

DATA = pytest.mark.parametrize(
    "data",
    [volume("data"), bind("/srv/data"), volume("data", **NFS)],
    ids=["volume", "path", "nfs"],
)


def with_command(service: Service, *args: str) -> Service:
    template = service.spec.task_template
    template = replace(template, container_spec=replace(template.container, args=args))
    return replace(service, spec=replace(service.spec, task_template=template))


def run(model: ReportingHosts, service: Service, *args: str) -> Task:
    wanted = Deployment(services=(WantedService(spec=with_command(service, *args).spec),))
    made: list[Task] = []
    model.do(
        lambda tx: made.append(
            create_run(
                tx, wanted, model.new_id, RunOptions(is_detached=True, has_own_command=not args)
            )
        )
    )
    model.do(lambda tx: start_run(tx, made[0].id))
    task = model.state.task(made[0].id)
    assert task is not None
    return task


@DATA
def test_a_service_waits_for_a_run_with_its_command_and_says_how_to_end_it(data: Mount) -> None:
    model, db = ReportingHosts(), mounting("db", data, image="slow")
    model.checks.append(one_writer)
    model.deploy(mounting("db", data, replicas=0))
    repair = run(model, db)
    model.deploy(with_command(db, "changed"))
    assert model.why("db").startswith(f"waiting: {repair.name} runs the command of db on ")
    assert f"`docker stop {repair.name}` on {repair.node_id}" in model.why("db")
    model.do(lambda tx: end_runs(tx, [repair.id]))
    assert model.where("db")


@DATA
def test_such_a_run_is_refused_beside_the_service_and_one_with_another_command_is_not(
    data: Mount,
) -> None:
    model, db = ReportingHosts(), with_command(mounting("db", data), "server")
    model.deploy(db)
    for command in ((), ("server",)):
        with pytest.raises(
            FailedPrecondition, match="run `stack stop db` first, or name a different COMMAND"
        ):
            run(model, db, *command)
    assert run(model, db, "psql").status.state is TaskState.RUNNING
    model.deploy(with_command(mounting("db", data, image="db:2"), "server"))
    assert [task.spec.container.image for task in model.running("db")] == ["db:2"]


@pytest.mark.parametrize(
    "command",
    [
        ("mysqld", "--skip-grant-tables"),
        ("--skip-grant-tables",),
        ("sh", "-c", "mysqld_safe & sleep 9; mysql"),
    ],
)
def test_a_database_is_not_started_again_with_other_options(command: tuple[str, ...]) -> None:
    model, db = ReportingHosts(), mounting("db", volume("data"), image="mysql:9")
    model.deploy(db)
    with pytest.raises(FailedPrecondition, match="run `stack stop db` first"):
        run(model, db, *command)


@pytest.mark.parametrize(
    ("image", "command"),
    [
        ("mysql:9", ("mysqld", "--version")),
        ("mysql:9", ("mysqld", "--verbose", "--help")),
        ("mysql:9", ("bash",)),
        ("mysql:9", ("env",)),
        ("mysql:9", ("du", "/data")),
        ("shop", ("sh", "-c", "redis-server & pytest")),
    ],
)
def test_a_run_that_serves_no_files_works_beside_the_service(image, command) -> None:
    model, db = ReportingHosts(), mounting("db", volume("data"), image=image)
    model.deploy(db)
    assert run(model, db, *command).status.state is TaskState.RUNNING


def test_the_node_is_told_enough_to_keep_such_a_run_and_its_service_apart() -> None:
    model, db = ReportingHosts(), mounting("db", volume("data"))
    repair = run(model, db)
    model.deploy(db)
    message = Assignments(repair.node_id).next_message(model.state)
    assert message is not None
    (sent,) = message.tasks
    assert str(contested(model.wanted("db")[0], sent)) == "volume data"


@DATA
def test_a_renamed_service_waits_for_the_run_of_its_former_name(data: Mount) -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", data, replicas=0), mounting("other"))
    repair = run(model, mounting("db", data))
    model.deploy(mounting("postgres", data), remove="db")
    assert model.why("postgres").startswith(f"waiting: {repair.name} runs the command of db on ")
    model.do(lambda tx: end_runs(tx, [repair.id]))
    assert model.where("postgres")


def test_services_that_share_a_volume_do_not_wait_for_each_others_runs() -> None:
    model, media = ReportingHosts(), volume("media")
    model.deploy(mounting("worker", media, replicas=0))
    run(model, mounting("worker", media))
    run(model, mounting("tool", media))
    model.deploy(mounting("app", media))
    assert model.where("app")


def test_a_second_such_run_waits_for_the_first() -> None:
    model, db = ReportingHosts(), mounting("db", volume("data"))
    first = run(model, db)
    assert f"waiting: {first.name} runs the command of db" in run(model, db).status.error


def test_a_run_joins_replicas_that_write_side_by_side_anyway() -> None:
    model, web = ReportingHosts(), mounting("web", path("uploads"), replicas=2)
    model.deploy(web)
    assert run(model, web).node_id == "a"
    model.lose("a")
    assert "volume uploads is on a, which is down" in run(model, web, "ls").status.error


def test_a_run_of_a_stopped_service_goes_to_its_anonymous_volume() -> None:
    model, db = ReportingHosts(), mounting("db")
    model.deploy(db)
    model.report("a", anonymous("db"))
    model.deploy(mounting("db", replicas=0), mounting("busy", on="a", replicas=3))
    assert run(model, db, "repair").node_id == "a"


def test_no_other_node_is_chosen_for_a_path_while_a_run_writes_to_it() -> None:
    model, db = ReportingHosts(), mounting("db", bind("/srv/data"))
    model.deploy(db)
    model.deploy(mounting("db", bind("/srv/data"), replicas=0))
    task = run(model, db, "repair")
    other = next(node for node in model.state.nodes if node.id != task.node_id)
    with pytest.raises(FailedPrecondition, match="let it end, copy the files"):
        model.do(lambda tx: use_path(tx, "/srv/data", other))
