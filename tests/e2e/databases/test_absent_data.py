"""PostgreSQL waits for its rows when its server is off, or when its volume has vanished."""

import time
from collections.abc import Iterator

import pytest

from stack.engine_api.anonymous_volumes import anonymous_name
from tools.lab.cluster import WORKERS, Cluster, wait_for
from tools.lab.host import LabError
from tools.workloads.checkouts import Checkout, Json, printed_commands
from tools.workloads.deploying_machines import Machine, manager
from tools.workloads.real_databases import PGDATA, add_rows, postgres, rows

HOME, OTHER = WORKERS
ON_WORKERS = {"constraints": ["node.role==worker"]}


@pytest.fixture
def machine(cluster: Cluster) -> Iterator[Machine]:
    cluster.load_images("guestbook")
    with manager(cluster) as made:
        yield made


def started(machine: Machine, name: str, *, has_named: bool = False) -> Checkout:
    """Run `db`, which has no volumes line, on `HOME` with 100 rows.

    With `has_named` the stack has backups, and a second database in a named volume.
    """
    cluster = machine.cluster
    project = Checkout(machine, name)
    services = {"db": postgres(placement=ON_WORKERS)}
    more: dict[str, Json] = {}
    if has_named:
        more = {"volumes": {"rows": {}}, "x-stack": {"volumes": {"backups": 1}}}
        services["named"] = postgres(f"rows:{PGDATA}", placement=ON_WORKERS)
    project.describe(services, **more)
    cluster.stack("node", "update", "--availability", "pause", f"h{OTHER}")
    project.deploy()
    cluster.stack("node", "update", "--availability", "active", f"h{OTHER}")
    for service in services:
        add_rows(project, 100, service)
    project.wait_for_content(anonymous_name(f"{name}_db", 1, PGDATA), "written")
    return project


def reason(project: Checkout, service: str, words: str) -> str:
    """Wait until the newest task of a service waits with these words, and return its reason."""

    def found() -> str:
        errors = (task.error for task in project.cluster.tasks(f"{project.name}_{service}"))
        return next((error for error in errors if words in error), "")

    return wait_for(f"{service} to wait", found)


def prune(cluster: Cluster) -> None:
    """Remove all volumes of `HOME` behind the cluster's back, once no container has them."""

    def is_bare() -> bool:
        cluster.lab.engine(HOME, "POST", "/containers/prune")
        try:
            cluster.lab.engine(HOME, "POST", '/volumes/prune?filters={"all":["true"]}')
        except LabError:  # Engine 20.10 takes all of them unasked
            cluster.lab.engine(HOME, "POST", "/volumes/prune")
        return not cluster.lab.engine(HOME, "GET", "/volumes")["Volumes"]

    wait_for("the prune", is_bare)


LONG_OUTAGE = pytest.mark.variant(of="test_a_database_without_a_volumes_line_waits_for_its_server")


@pytest.mark.parametrize("off_s", [0, pytest.param(110, marks=LONG_OUTAGE)])
def test_a_database_without_a_volumes_line_waits_for_its_server(
    cluster: Cluster, machine: Machine, off_s: int
) -> None:
    project = started(machine, "patient")
    volume = anonymous_name("patient_db", 1, PGDATA)
    project.type(f"stack backup run {volume}")
    cluster.lab.poweroff(HOME)
    assert "which is down" in reason(project, "db", f"`stack backup restore {volume}`")
    time.sleep(off_s)
    assert not cluster.containers("patient_db")
    cluster.lab.poweron(HOME)
    assert (rows(project), project.container("db").host) == (100, HOME)
    project.type("stack down -v -y")


def test_databases_wait_after_a_prune_until_their_volumes_are_restored(
    cluster: Cluster, machine: Machine
) -> None:
    project = started(machine, "pruned", has_named=True)
    volumes = {"db": anonymous_name("pruned_db", 1, PGDATA), "named": "pruned_rows"}
    project.type(f"stack backup run {' '.join(volumes.values())}; stack stop")
    prune(cluster)
    cluster.lab.engine(HOME, "POST", "/volumes/create", {"Name": "pruned_rows"})
    project.type("stack start --timeout 5", code=4)
    command = f"stack backup restore {' '.join(sorted(volumes.values()))}"
    for service in volumes:
        assert "is missing there" in reason(project, service, f"`{command}`")
    assert not cluster.containers(all_states=True)
    assert project.type("stack volume ls").count("missing") == 2
    assert "".join(project.findings()).count(command) == 1

    assert printed_commands(project.type("stack ps pruned"), "backup restore") == [command]
    project.type(command)
    assert (rows(project), rows(project, "named")) == (100, 100)
    project.type("stack down -v -y")


@pytest.mark.variant(of="test_databases_wait_after_a_prune_until_their_volumes_are_restored")
def test_a_vanished_volume_is_loaded_again_or_forgotten_by_our_commands(
    cluster: Cluster, machine: Machine
) -> None:
    project = started(machine, "given", has_named=True)
    project.type("stack volume save given_rows -o rows.tar; stack stop")
    prune(cluster)
    project.type("stack start --timeout 5", code=4)
    project.type(
        "head -c 100000 rows.tar >cut.tar; stack volume load given_rows -i cut.tar", code=1
    )
    time.sleep(2)  # for the report that the failed load has removed its volume
    assert not cluster.containers(all_states=True)
    project.type("stack volume load given_rows -i rows.tar")
    assert rows(project, "named") == 100

    assert f"discarded the data in {PGDATA} of given_db" in project.deploy("-V")
    assert (rows(project), rows(project, "named")) == (0, 100)
    project.wait_for_content(anonymous_name("given_db", 1, PGDATA), "written")
    project.type("stack stop")
    prune(cluster)
    wait_for("the report", lambda: project.type("stack volume ls").count("missing") == 2)
    project.type("stack down -v -y")
    assert not cluster.api("GET", "/stackyard/volumes")["Volumes"]
