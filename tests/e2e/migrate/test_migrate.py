"""`stack migrate` takes over projects that the real Compose runs, while a customer places orders.

The tests share two servers, and each begins where the one before has ended. The kiosk, which has
each kind of storage, founds a cluster on h1 and leaves it for h2. Then h1 joins that cluster with
the market, a group of projects behind nginx. The ledger has an owner who goes on typing
`docker compose up`. Each class also runs without the others.
`scripts/soak migrate` runs these tests on both engines.
`tests/unit/stack/migrate/test_switch.py` kills a migration at each of its steps.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from stack.compose.source import OWN_OVERRIDE
from stack.features.migrate import phases
from tests.e2e.migrate.kills import kill_on_both_sides, kill_on_laptop
from tools.lab.cluster import wait_for
from tools.lab.systemd_host import SYSTEMD
from tools.support.small_image import SMALL
from tools.workloads.compose_server import (
    OLD_SERVER,
    Json,
    Servers,
    compose_servers,
    printed_steps,
)
from tools.workloads.ledger import Ledger
from tools.workloads.market import Market
from tools.workloads.shops import (
    Customer,
    Kiosk,
    Site,
    ordering,
)

pytestmark = pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed")

NEW_SERVER = 2
ORDER_PAUSE_S = 0.6  # orders take CPU time for as long as the tests last


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    with compose_servers("migrate", 2) as made:
        yield made


def assert_compose_serves(site: Site, customer: Customer) -> None:
    customer.check()
    assert site.running_under_compose() == site.services
    assert site.running_in_cluster() == set()


def assert_cluster_serves(site: Site, customer: Customer) -> None:
    customer.check()
    assert site.running_in_cluster() == site.services
    assert site.running_under_compose() == set()


def restart_policies(site: Site) -> dict[str, Json]:
    return {one["Id"]: one["HostConfig"]["RestartPolicy"] for one in site.old_containers().values()}


def starts(site: Site) -> dict[str, str]:
    """When each container of Compose was last started."""
    return {one["Id"]: one["State"]["StartedAt"] for one in site.old_containers().values()}


def image_contents(servers: Servers, host: int, container: Json) -> list[str]:
    """The layers of a container's image, which unlike its ID are the same in each image store."""
    return servers.engine("GET", f"/images/{container['Image']}/json", host=host)["RootFS"][
        "Layers"
    ]


def images_in_cluster(site: Site) -> dict[str, list[str]]:
    return {name: image_contents(site.servers, host, one) for name, host, one in site.tasks()}


def nodes(servers: Servers) -> list[str]:
    return sorted(servers.stack("node", "ls", "--format", "{{.Hostname}}").split())


@contextmanager
def nothing_changes(site: Site) -> Iterator[None]:
    """Compare the old server's files, rules, units and Docker objects before and after."""
    # Orders and health checks write all the time, and a new link gets its address a little late.
    busy = (
        f"file {site.directory}/data/",
        "file /var/lib/containerd/",
        "file /tmp/runc-process",
        "mount /run/docker/runtime-runc/",
        "route local fe80:",
    )

    def state() -> set[str]:
        of_host = site.servers.hosts.state(OLD_SERVER)
        objects = site.run("docker images -aq; docker volume ls -q; docker network ls -q")
        tags = site.run("docker images --format {{.Repository}}:{{.Tag}}")
        lines = {line for line in of_host if not line.startswith(busy)}
        return {*lines, *objects.split(), *tags.split()}

    before = state()
    containers = (starts(site), restart_policies(site))
    yield
    changes = state() ^ before
    assert not changes, "\n".join(sorted(changes))
    assert (starts(site), restart_policies(site)) == containers
    assert not (site.servers.hosts.home / ".docker/stackyard.json").exists()


class TestKiosk:
    @pytest.fixture(scope="class")
    @staticmethod
    def kiosk(servers: Servers) -> Kiosk:
        return Kiosk(servers)

    @pytest.fixture(scope="class")
    @staticmethod
    def customer(kiosk: Kiosk) -> Iterator[Customer]:
        with ordering(kiosk, ORDER_PAUSE_S) as one:
            yield one

    @pytest.fixture(scope="class")
    @staticmethod
    def images(kiosk: Kiosk) -> dict[str, list[str]]:
        """What the service runs under Compose. Then its tag moves to another image."""
        [container] = kiosk.old_containers().values()
        contents = image_contents(kiosk.servers, OLD_SERVER, container)
        kiosk.run(f"printf 'FROM {SMALL}\\nRUN echo >/newer\\n' | docker build -t {SMALL} -")
        return {"web": contents}

    def test_neither_a_dry_run_nor_a_refusal_changes_anything(self, kiosk: Kiosk) -> None:
        # The date keeps it from counting as a file of the start, however fast this machine is.
        write = "echo 42 >/report.csv; busybox touch -t 203701010000 /report.csv"
        with nothing_changes(kiosk):
            said = kiosk.migrate("--dry-run")
            kiosk.run(f"docker exec kiosk-web-1 sh -c '{write}'")
            refusal = kiosk.migrate("--yes", code=1)
            kiosk.run("docker exec kiosk-web-1 busybox rm /report.csv")
        for name in ("kiosk_orders", "./data", "./orders.txt", "/anonymous"):
            assert name in said
        assert "/report.csv" in refusal

    def test_after_a_kill_a_second_run_ends_with_one_side_serving(
        self, kiosk: Kiosk, customer: Customer, images: dict[str, list[str]]
    ) -> None:
        kill_on_both_sides(kiosk, phases.PREPARING)
        print(kiosk.migrate())
        assert_cluster_serves(kiosk, customer)
        assert images_in_cluster(kiosk) == images
        assert nodes(kiosk.servers) == ["h1"]

    def test_a_migration_and_its_undo_keep_all_orders_and_the_images_whose_tags_have_moved(
        self, kiosk: Kiosk, customer: Customer, images: dict[str, list[str]]
    ) -> None:
        print(kiosk.migrate("--undo"))
        assert_compose_serves(kiosk, customer)
        [container] = kiosk.old_containers().values()
        assert container["HostConfig"]["RestartPolicy"]["Name"] == "always"
        assert image_contents(kiosk.servers, OLD_SERVER, container) == images["web"]

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_a_second_run_finishes_when_the_laptops_command_is_killed(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        kill_on_laptop(kiosk, phases.STOPPING)
        print(kiosk.migrate())
        assert_cluster_serves(kiosk, customer)

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_a_restarted_engine_starts_no_old_container(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        before = starts(kiosk)
        kiosk.run("systemctl restart docker")
        wait_for("the task to return", kiosk.running_in_cluster)
        assert_cluster_serves(kiosk, customer)
        assert starts(kiosk) == before

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_all_orders_and_the_same_image_are_on_the_new_server_when_the_old_one_has_left(
        self, kiosk: Kiosk, customer: Customer, images: dict[str, list[str]]
    ) -> None:
        servers = kiosk.servers
        servers.stack("node", "add", *servers.package, f"root@h{NEW_SERVER}")
        print(kiosk.migrate("--leave"))
        assert_cluster_serves(kiosk, customer)
        assert {host for _, host, _ in kiosk.tasks()} == {NEW_SERVER}
        assert images_in_cluster(kiosk) == images
        assert kiosk.old_containers() == {}
        assert nodes(servers) == ["h2"]
        servers.stack("rm", kiosk.name)


class TestMarket:
    @pytest.fixture(scope="class")
    @staticmethod
    def market(servers: Servers) -> Market:
        servers.stack("node", "add", *servers.package, f"root@h{NEW_SERVER}")
        return Market(servers)

    @pytest.fixture(scope="class")
    @staticmethod
    def customer(market: Market) -> Iterator[Customer]:
        with ordering(market, ORDER_PAUSE_S) as one:
            yield one

    @staticmethod
    def assert_served(market: Market, customer: Customer, *, by_cluster: bool) -> None:
        customer.check()
        for project in market.projects:
            assert bool(project.running_in_cluster()) == by_cluster, project.name
            assert bool(project.running_under_compose()) != by_cluster, project.name

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_if_one_project_fails_to_start_all_run_under_compose_again(
        self, market: Market, customer: Customer
    ) -> None:
        refusal = market.notes.migrate(code=1)
        command = refusal.partition("takes front, stall along: ")[2].strip()
        policies = restart_policies(market)
        market.run("docker ps -q -f name=stall-web-1 >data/licence")
        try:
            said = market.servers.type(command, code=3)
        finally:
            market.run("rm data/licence")
        assert "the licence is for another container" in said
        self.assert_served(market, customer, by_cluster=False)
        assert restart_policies(market) == policies

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_nginx_finds_the_containers_by_their_names_even_after_they_are_replaced(
        self, market: Market, customer: Customer
    ) -> None:
        market.add_note("first")
        name = market.host_name_of_notes()
        print(market.migrate())
        market.notes.run("if docker compose up -d; then exit 1; fi")  # it would be a second writer
        self.assert_served(market, customer, by_cluster=True)
        assert market.host_name_of_notes() == name
        assert market.add_note("second") == ["first", "second"]
        market.servers.stack("service", "update", "--force", "stall_web")
        customer.check()
        assert str(max(customer.acknowledged())) in market.shared_orders()

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_a_site_with_a_login_gets_no_domain_and_keeps_the_old_proxy(
        self, market: Market
    ) -> None:
        said = market.migrate("--write-overrides")
        print(said)
        assert "auth_basic" in said
        assert "stall.test:8000" in (market.files / OWN_OVERRIDE).read_text()
        assert "http" not in (market.notes.files / OWN_OVERRIDE).read_text()
        assert not any("service rm" in line for line in printed_steps(said))

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_the_printed_deployments_work_on_a_worker_and_an_edited_override_is_kept(
        self, market: Market, customer: Customer
    ) -> None:
        servers = market.servers
        edited = "services: {app: {x-stack: {http: 'notes.test:8000'}}}"
        market.notes.write({OWN_OVERRIDE: edited})
        *steps, last = printed_steps(market.migrate("--write-overrides"))
        assert last == "stack service rm front_nginx"
        assert (market.notes.files / OWN_OVERRIDE).read_text() == edited
        for line in (one for one in steps if not re.match("stack (node add|proxy up)", one)):
            servers.type(line)
        self.assert_served(market, customer, by_cluster=True)

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_the_undo_of_one_project_returns_its_group_with_the_rows_in_a_sqlite_log(
        self, market: Market, customer: Customer
    ) -> None:
        market.notes.migrate("--undo")
        self.assert_served(market, customer, by_cluster=False)
        market.front.run("docker network prune -f; docker compose restart")
        assert market.add_note("third") == ["first", "second", "third"]
        assert not list(market.notes.files.glob("db.sqlite3-*"))


class TestLedger:
    @pytest.fixture(scope="class")
    @staticmethod
    def ledger(servers: Servers) -> Ledger:
        servers.stack("node", "add", *servers.package, f"root@h{NEW_SERVER}")
        return Ledger(servers)

    @staticmethod
    def assert_compose_fails(ledger: Ledger, *commands: str) -> None:
        for command in ("up -d", "run --rm -T db true", *commands):
            print(ledger.run(f"if docker compose {command} 2>&1; then exit 1; fi"))
            assert ledger.running_under_compose() == set(), command

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_compose_starts_neither_beside_a_task_nor_on_an_old_copy_until_the_undo(
        self, ledger: Ledger
    ) -> None:
        servers = ledger.servers
        of_old_containers = ("start", "restart", "start offline", "start on-host", "up -d offline")
        assert ledger.add_rows(40) == 40
        ledger.migrate()
        self.assert_compose_fails(ledger, *of_old_containers)

        servers.stack("volume", "move", "ledger_rows", f"h{NEW_SERVER}")
        assert ledger.add_rows(5) == 45
        self.assert_compose_fails(ledger, *of_old_containers)
        # The old container refers to the volume, which therefore stays, without its files.
        assert not ledger.run("ls -A /var/lib/docker/volumes/ledger_rows/_data")
        assert ledger.run("ls /var/lib/docker/volumes/ledger_rows-aside-*/_data/PG_VERSION")

        ledger.migrate("--undo")
        assert ledger.running_under_compose() == {"db", "offline", "on-host"}
        assert ledger.add_rows(0) == 45
        assert "ledger_rows" not in ledger.run("docker volume ls -q -f name=-aside-")
