"""A database in the VOLUME of its image comes back from backups, as the printed commands say.

Its named volume is mounted one level too high, so all its rows are in an anonymous volume.
"""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stack.engine_api.anonymous_volumes import THROWAWAY_LABEL, anonymous_name
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.well_known import NAMESPACE_LABEL
from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.restic_hosts import restart_with_restic
from tools.workloads.checkouts import Checkout, printed_commands
from tools.workloads.deploying_machines import Machine, manager
from tools.workloads.real_databases import ACCOUNT, PGDATA, POSTGRES_IMAGE, add_rows, postgres, rows

HOME, KEEPER = WORKERS
ABOVE = "data:/var/lib/postgresql"
AS_APP = "-h 127.0.0.1 -U app"
DUMP = {
    "dump": ["sh", "-c", f"pg_dump {AS_APP} app"],
    "restore": [
        "sh",
        "-c",
        f"until pg_isready -q {AS_APP}; do sleep 1; done; psql {AS_APP} -v ON_ERROR_STOP=1",
    ],
}


@pytest.fixture
def cluster(cluster: Cluster) -> Cluster:
    cluster.load_images("guestbook")
    return cluster


@pytest.fixture
def machine(cluster: Cluster) -> Iterator[Machine]:
    with manager(cluster) as made:
        yield made


def started(machine: Machine, name: str, **policy: Any) -> Checkout:
    """Run the database on `HOME`, with 100 rows and the project's init.sql."""
    cluster = machine.cluster
    project = Checkout(machine, name)
    project.write({"init.sql": "select 1;"})
    init = "./init.sql:/docker-entrypoint-initdb.d/init.sql"
    db = postgres(ABOVE, init, placement={"constraints": ["node.role==worker"]})
    project.describe({"db": db}, volumes={"data": {"x-stack": policy}})
    project.commit()
    cluster.stack("node", "update", "--availability", "pause", f"h{KEEPER}")
    project.deploy(name)  # a test has two such stacks
    cluster.stack("node", "update", "--availability", "active", f"h{KEEPER}")
    add_rows(project, 100)
    project.wait_for_content(anonymous_name(f"{name}_db", 1, PGDATA), "written")
    return project


def type_printed(project: Checkout, said: str, word: str, *options: str) -> None:
    commands = printed_commands(said, word)
    assert commands, said
    for command in commands:
        project.type(" ".join((command, *options)))


@pytest.mark.variant(of="test_the_site_returns_with_its_data_when_the_old_server_dies")
def test_a_rollback_after_down_names_the_restore_that_brings_the_rows_back(
    machine: Machine,
) -> None:
    project = started(machine, "emptied", backups=1)
    project.type("stack backup run emptied_data; stack down -v -y")
    said = project.type("stack rollback emptied")
    assert rows(project) == 0
    type_printed(project, said, "backup restore", "--yes")
    assert rows(project) == 100
    project.type("stack down -v -y")


@pytest.mark.variant(
    of="test_what_postgres_writes_to_the_volume_of_its_image_stays_until_it_is_discarded"
)
def test_a_mount_that_hides_the_rows_names_the_commands_that_bring_them_over(
    machine: Machine,
) -> None:
    project = started(machine, "hidden")
    project.describe({"db": postgres(f"rows:{PGDATA}")}, volumes={"rows": {}})
    project.deploy(code=1)
    assert rows(project) == 100
    said = project.deploy("--no-protect-data")
    assert rows(project) == 0
    type_printed(project, said, "stack volume")
    assert rows(project) == 100
    project.type("stack down -v -y")


@pytest.mark.variant(of="test_a_stack_of_dockers_client_keeps_its_data_also_when_stack_deploys_it")
def test_a_container_that_has_the_engines_own_volume_is_not_green_until_it_is_replaced(
    cluster: Cluster, machine: Machine
) -> None:
    """Like one of an earlier release, it was started without the volumes of its slot."""
    project = Checkout(machine, "earlier")
    of_stack = {NAMESPACE_LABEL: "earlier"}
    options = {"Labels": of_stack | BackupPolicy(backups=1).labels()}
    mount = {"Type": "volume", "Source": "earlier_data", "Target": "/var/lib/postgresql"}
    container = {
        "Image": POSTGRES_IMAGE,
        "Env": [f"{name}={value}" for name, value in ACCOUNT.items()],
        "Mounts": [{**mount, "VolumeOptions": options}],
    }
    task = {"ContainerSpec": container, "Placement": {"Constraints": ["node.role==worker"]}}
    labels = {**of_stack, THROWAWAY_LABEL: "true"}
    spec = {"Name": "earlier_db", "Labels": labels, "TaskTemplate": task}
    cluster.api("POST", "/services/create", spec)
    add_rows(project, 100)
    project.describe({"other": {**lean(), "network_mode": "none"}})
    project.deploy()
    restart_with_restic(cluster, project.container("db").host)  # as an upgrade restarts it
    [advice] = wait_for("the doctor's warning", project.findings)
    project.type("stack backup run earlier_data")
    assert "the backup lacks" in project.type("stack backup verify earlier_data", code=1)
    assert "not enough" in project.type("stack backup ls earlier_data")

    type_printed(project, advice, "update")
    assert rows(project) == 100
    wait_for("a whole backup", lambda: "earlier_db.1" in project.type("stack backup ls"))
    project.type("stack backup run earlier_data; stack backup verify earlier_data")
    assert project.findings() == []
    project.type("stack down -v -y")
    wait_for("the volume to go", lambda: project.type("stack volume rm -y earlier_data"))


@pytest.mark.variant(of="test_the_site_returns_with_its_data_when_the_old_server_dies")
def test_an_off_site_restore_of_the_named_volume_brings_the_rows_back(
    cluster: Cluster, machine: Machine, tmp_path: Path
) -> None:
    for host in (MANAGER, HOME):
        restart_with_restic(cluster, host)
    project = started(machine, "away", offsite=True)
    project.type(f"echo kept-outside-the-cluster | stack backup offsite set {tmp_path}")
    project.type("stack backup offsite run away_data")
    add_rows(project, 50)
    project.type("stack backup restore --offsite away_data -y")
    assert rows(project) == 100
    project.type("stack down -v -y; stack backup offsite unset")


@pytest.mark.variant(of="test_the_site_returns_with_its_data_when_the_old_server_dies")
def test_files_and_dumps_are_verified_and_restored_also_after_the_loss_of_their_node(
    cluster: Cluster,
    machine: Machine,
) -> None:
    projects = started(machine, "files", backups=1), started(machine, "dumps", backups=1, **DUMP)
    for project in projects:
        data = f"{project.name}_data"
        project.type(f"stack backup run {data}")
        assert "the backup is empty" not in project.type(f"stack backup verify {data}")
        assert project.findings() == []
        add_rows(project, 50)
        newest = json.loads(project.type(f"stack backup ls --json {data}"))[0]["ID"]
        project.type(f"stack backup restore {data} --id {newest} --no-backup --yes")
        assert rows(project) == 100
    assert not cluster.lab.engine(KEEPER, "GET", "/volumes")["Volumes"], "no test leaves one"

    cluster.lab.poweroff(HOME)
    cluster.wait_for_node(HOME, "down")
    for project in projects:

        def advice(project: Checkout = project) -> str:
            said = project.type("stack status", code=None)
            return said if printed_commands(said, "restore") else ""

        type_printed(project, wait_for("the advice to restore", advice), "restore", "--yes")
        assert rows(project) == 100

    cluster.lab.poweron(HOME)

    def unsettled() -> list[str]:
        names = (one["Name"] for one in cluster.lab.engine(HOME, "GET", "/volumes")["Volumes"])
        return [name for name in names if "-aside-" not in name or "init" in name]

    with contextlib.suppress(AssertionError):  # the line below names them
        wait_for("the old volumes to be set aside or removed", lambda: not unsettled())
    assert unsettled() == []
    for project in projects:
        place = f"{PGDATA} of {project.name}_db in "
        wait_for("the doctor", lambda p=project, place=place: place in "".join(p.findings()))
