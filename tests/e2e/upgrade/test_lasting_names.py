"""A container of the last release keeps its host name and its SQLite log beyond the upgrade."""

from tests.e2e.upgrade.earlier_releases import hosts_with, upgrade
from tools.lab.cluster import HOSTS, MANAGER, WORKERS
from tools.lab.programs import tool
from tools.workloads.checkouts import AT_ONCE, Checkout, on
from tools.workloads.deploying_machines import laptop
from tools.workloads.sqlite_notes import add_note, notes, notes_service

RELEASE = "46f78cfa"


def test_the_name_and_the_rows_of_a_running_container_outlast_the_upgrade_and_a_power_cut() -> None:
    with hosts_with(RELEASE) as cluster, laptop(cluster) as machine:
        cluster.stack("cluster", "init", "--advertise-addr", cluster.address(MANAGER))
        for host in WORKERS:
            cluster.join(host)
        project = Checkout(machine, "notes")
        services = {
            f"app{host}": notes_service(f"./{host}.db:/srv/db.sqlite3", placement=on(host))
            for host in WORKERS
        }
        project.write({f"{host}.db": "" for host in WORKERS})
        project.describe(services)
        project.type(f"{tool(f'stackyard-{RELEASE}')}/.venv/bin/stack deploy {AT_ONCE}")
        containers = {name: project.container(name) for name in services}
        for name in services:
            add_note(project, "first", name)
        with cluster.long_heartbeats(), cluster.unchanged(*cluster.service_names()):
            for host in HOSTS:
                upgrade(cluster, host)
            project.deploy()

        cluster.lab.poweroff(3)
        cluster.lab.poweron(3)
        cluster.wait_running("notes_app3", 1, without=[containers["app3"].id])
        project.type("stack down")
        project.deploy()
        for name, container in containers.items():
            assert project.inside(name, "hostname") == container.id[:12]
            assert notes(project, name) == {"first"}
