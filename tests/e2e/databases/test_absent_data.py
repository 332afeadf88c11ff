"""PostgreSQL waits for its rows when its volume has vanished."""

from collections.abc import Iterator

import pytest

from stack.engine_api.anonymous_volumes import anonymous_name
from tools.lab.cluster import WORKERS, Cluster, wait_for
from tools.lab.host import LabError
from tools.workloads.checkouts import Checkout, printed_commands
from tools.workloads.deploying_machines import Machine, manager
from tools.workloads.real_databases import PGDATA, add_rows, postgres, rows

HOME, OTHER = WORKERS
ON_WORKERS = {"constraints": ["node.role==worker"]}


@pytest.fixture
def machine(cluster: Cluster) -> Iterator[Machine]:
    cluster.load_images("guestbook")
    with manager(cluster) as made:
        yield made


def started(machine: Machine, name: str) -> Checkout:
    """Run two databases with 100 rows on `HOME`: `db` has no volumes line, and `named` has one."""
    cluster = machine.cluster
    project = Checkout(machine, name)
    services = {
        "db": postgres(placement=ON_WORKERS),
        "named": postgres(f"rows:{PGDATA}", placement=ON_WORKERS),
    }
    project.describe(services, volumes={"rows": {}}, **{"x-stack": {"volumes": {"backups": 1}}})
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


@pytest.mark.variant(
    of="test_what_postgres_writes_to_the_volume_of_its_image_stays_until_it_is_discarded"
)
def test_databases_wait_after_a_prune_until_their_volumes_are_restored(
    cluster: Cluster, machine: Machine
) -> None:
    project = started(machine, "pruned")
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
