"""`stack migrate` takes over projects that the real Compose runs, while a customer places orders.

The tests share two servers, and each begins where the one before has ended. The Django shop founds
a cluster on h1 and leaves it for h2. Then h1 joins that cluster with the kiosk, which is small
enough to be migrated many times. The market is a group of projects behind nginx. The ledger
has an owner who goes on typing `docker compose up`. Each class also runs without the others.
`scripts/soak migrate` runs these tests on both engines.
"""

import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from stack.compose.source import OWN_OVERRIDE
from stack.features.migrate import phases
from tests.e2e.migrate.kills import kill_on_both_sides, kill_on_laptop
from tools.lab.cluster import wait_for
from tools.lab.systemd_host import SYSTEMD
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.compose_server import (
    COMPOSE_SERVICE,
    OLD_SERVER,
    ComposeProject,
    Json,
    Servers,
    compose_servers,
    printed_steps,
)
from tools.workloads.ledger import Ledger
from tools.workloads.market import Market
from tools.workloads.real_databases import POSTGRES_IMAGE
from tools.workloads.shops import (
    DATABASE_PASSWORD,
    KIOSK_FILES,
    Customer,
    Kiosk,
    Shop,
    Site,
    ordering,
)

pytestmark = pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed")

NEW_SERVER = 2
ORDER_PAUSE_S = 0.6  # orders take CPU time for as long as the tests last
ANOTHER_PHASE = pytest.mark.variant(
    of="test_after_a_kill_a_second_run_ends_with_one_side_serving[preparing-returning]"
)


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


@pytest.mark.variant(of="test_a_rule_that_protects_a_port_is_named_with_it")
def test_a_port_that_only_the_server_keeps_closed_stops_it_until_the_file_does(
    servers: Servers,
) -> None:
    def start(port: str, more: str = "") -> None:
        service = f"image: {SMALL}, stop_signal: SIGKILL, ports: [{port}], {more}"
        project.write({"compose.yaml": f"services: {{db: {{{service}}}}}"})
        project.run("docker compose up -d")

    def is_open() -> bool:
        knock = ("busybox", "nc", "-w", "5", servers.addresses[0], "15432")
        return (
            servers.hosts.on_laptop("sh", "-c", f"{shlex.join(knock)} </dev/null").stdout == "hi\n"
        )

    project = ComposeProject(servers, "vault")
    command = ["busybox", "nc", "-ll", "-p", "5432", "-e", "echo", "hi"]
    servers.import_image(SMALL, busybox_archive(), command)
    rule = "DOCKER-USER -i eth0 -p tcp -m tcp --dport 5432 -j REJECT"
    start("'15432:5432'")
    try:
        wait_for("the port to answer", is_open)
        assert "--accept 15432" in project.migrate("--dry-run", code=1)
        project.migrate("--dry-run", "--accept", "15432")
        servers.run(f"iptables -I {rule}")
        assert not is_open()
        said = project.migrate(code=1)
        assert "port 15432/tcp of db would open on other nodes" in said
        assert rule in said
        assert project.running_under_compose() == {"db"}
        start("{published: 15432, target: 5432, x-allow: cluster}")
        project.migrate("--dry-run")

        project.run(f"iptables -D {rule}; docker compose down")
        servers.run("""echo '{"ip": "127.0.0.1"}' >/etc/docker/daemon.json""")
        servers.run("systemctl restart docker")
        start("'15432:5432'", "network_mode: bridge")  # the setting holds only for that network
        assert not is_open()
        assert "limits it to 127.0.0.1" in project.migrate("--dry-run", code=1)
    finally:
        project.run(f"iptables -D {rule} || true; docker compose down; docker rmi {SMALL}")
        servers.run("rm -f /etc/docker/daemon.json; systemctl restart docker")


class TestShop:
    @pytest.fixture(scope="class")
    @staticmethod
    def shop(servers: Servers) -> Shop:
        return Shop(servers)

    @pytest.fixture(scope="class")
    @staticmethod
    def customer(shop: Shop) -> Iterator[Customer]:
        with ordering(shop, ORDER_PAUSE_S) as one:
            yield one

    @pytest.fixture(scope="class")
    @staticmethod
    def images(shop: Shop) -> dict[str, list[str]]:
        """What each service runs under Compose. Then two of the tags move to other images."""
        found = {
            one["Config"]["Labels"][COMPOSE_SERVICE]: image_contents(shop.servers, OLD_SERVER, one)
            for one in shop.old_containers().values()
        }
        for tag in (POSTGRES_IMAGE, "shop-web"):
            shop.run(f"printf 'FROM {tag}\\nRUN touch /newer\\n' | docker build -t {tag} -")
        return found

    def test_a_dry_run_says_what_will_happen_and_changes_nothing(
        self, shop: Shop, customer: Customer
    ) -> None:
        with nothing_changes(shop):
            said = shop.migrate("--dry-run")
        print(said)
        for name in ("postgres_data", "uploads", "./data", "./nginx.conf", *shop.services):
            assert name in said
        assert "Downtime" in said
        assert DATABASE_PASSWORD not in said

    @pytest.mark.variant(of="test_a_file_outside_the_volumes_stops_it_before_any_change")
    def test_a_variable_from_a_shell_stops_it_before_any_change(self, shop: Shop) -> None:
        shop.run("DATABASE_PASSWORD=typed-in-a-shell docker compose up -d --no-deps worker")
        try:
            with nothing_changes(shop):
                said = shop.migrate(code=1)
        finally:
            shop.run("docker compose up -d --no-deps worker")
        print(said)
        assert "DATABASE_PASSWORD" in said
        assert "typed-in-a-shell" not in said
        assert DATABASE_PASSWORD not in said

    def test_a_file_outside_the_volumes_stops_it_before_any_change(self, shop: Shop) -> None:
        # The date keeps it from counting as a file of the start, however fast this machine is.
        write = "echo 42 >/app/report.csv; touch -t 203701010000 /app/report.csv"
        shop.run(f"docker exec shop-worker-1 sh -c '{write}'")
        try:
            with nothing_changes(shop):
                said = shop.migrate("--yes", code=1)
        finally:
            shop.run("docker exec shop-worker-1 rm /app/report.csv")
        print(said)
        assert "/app/report.csv" in said

    @pytest.mark.variant(of="test_a_unit_that_starts_the_project_is_refused")
    def test_a_unit_that_starts_compose_stops_it(self, shop: Shop) -> None:
        unit = shop.servers.hosts.path_in(OLD_SERVER, "/etc/systemd/system/site.service")
        unit.write_text(
            f"[Service]\nWorkingDirectory={shop.directory}\nExecStart=docker compose up\n"
        )
        try:
            assert "site.service" in shop.migrate(code=1)
        finally:
            unit.unlink()

    def test_a_migration_and_its_undo_keep_all_orders_and_the_images_whose_tags_have_moved(
        self, shop: Shop, customer: Customer, images: dict[str, list[str]]
    ) -> None:
        policies = restart_policies(shop)
        said = shop.migrate()
        print(said)
        assert DATABASE_PASSWORD not in said
        assert_cluster_serves(shop, customer)
        assert images_in_cluster(shop) == images
        assert nodes(shop.servers) == ["h1"]

        print(shop.migrate("--undo"))
        assert_compose_serves(shop, customer)
        assert restart_policies(shop) == policies

    def test_after_a_second_migration_a_restarted_engine_starts_no_old_container(
        self, shop: Shop, customer: Customer
    ) -> None:
        before = starts(shop)
        shop.migrate()
        assert_cluster_serves(shop, customer)
        shop.run("systemctl restart docker")
        wait_for("the tasks to return", lambda: shop.running_in_cluster() == shop.services)
        assert_cluster_serves(shop, customer)
        assert starts(shop) == before

    def test_all_orders_and_the_same_images_are_on_the_new_server_when_the_old_one_has_left(
        self, shop: Shop, customer: Customer, images: dict[str, list[str]]
    ) -> None:
        servers = shop.servers
        servers.stack("node", "add", *servers.package, f"root@h{NEW_SERVER}")
        print(shop.migrate("--leave"))
        assert_cluster_serves(shop, customer)
        assert {host for _, host, _ in shop.tasks()} == {NEW_SERVER}
        assert images_in_cluster(shop) == images
        assert shop.old_containers() == {}
        assert nodes(servers) == ["h2"]
        first = min(customer.acknowledged())
        assert shop.get(f"/uploads/{first}") == str(first)
        servers.stack("rm", shop.name)


class TestKiosk:
    @pytest.fixture(scope="class")
    @staticmethod
    def kiosk(servers: Servers) -> Kiosk:
        servers.stack("node", "add", *servers.package, f"root@h{NEW_SERVER}")
        return Kiosk(servers)

    @pytest.fixture(scope="class")
    @staticmethod
    def customer(kiosk: Kiosk) -> Iterator[Customer]:
        with ordering(kiosk, ORDER_PAUSE_S) as one:
            yield one

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_a_second_run_finishes_when_the_laptops_command_is_killed(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        kill_on_laptop(kiosk, phases.JOINING)
        kill_on_laptop(kiosk, phases.STOPPING)
        print(kiosk.migrate())
        assert_cluster_serves(kiosk, customer)
        assert nodes(kiosk.servers) == ["h1", "h2"]

    @pytest.mark.variant(
        of="test_after_a_second_migration_a_restarted_engine_starts_no_old_container"
    )
    def test_a_restarted_host_starts_no_old_container_and_the_undo_still_works(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        hosts = kiosk.servers.hosts
        before = starts(kiosk)
        kiosk.run("systemctl stop docker")
        hosts.lab.poweroff(OLD_SERVER)
        hosts.boot(hosts.lab.host(OLD_SERVER))
        wait_for("the task to return", kiosk.running_in_cluster)
        assert_cluster_serves(kiosk, customer)
        assert starts(kiosk) == before
        kiosk.migrate("--undo")
        assert_compose_serves(kiosk, customer)

    @pytest.mark.variant(of="test_if_one_project_fails_to_start_all_run_under_compose_again")
    def test_a_failed_deployment_brings_the_old_containers_back(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        policies = restart_policies(kiosk)
        kiosk.run("docker ps -q -f name=kiosk-web-1 >data/licence")
        try:
            said = kiosk.migrate(code=3)
        finally:
            kiosk.run("rm data/licence")
        print(said)
        assert "the licence is for another container" in said
        assert_compose_serves(kiosk, customer)
        assert restart_policies(kiosk) == policies

    @pytest.mark.parametrize(
        ("phase", "phase_of_undo"),
        [
            pytest.param(phases.STORING, phases.REMOVING_STACK, marks=ANOTHER_PHASE),
            (phases.PREPARING, phases.RETURNING_DATA),
            pytest.param(phases.STOPPING, phases.STARTING, marks=ANOTHER_PHASE),
        ],
        ids=["storing-removing", "preparing-returning", "stopping-starting"],
    )
    def test_after_a_kill_a_second_run_ends_with_one_side_serving(
        self, kiosk: Kiosk, customer: Customer, phase: str, phase_of_undo: str
    ) -> None:
        policies = restart_policies(kiosk)
        kill_on_both_sides(kiosk, phase)
        print(kiosk.migrate())
        assert_cluster_serves(kiosk, customer)

        kill_on_both_sides(kiosk, phase_of_undo, "--undo")
        print(kiosk.migrate("--undo"))
        assert_compose_serves(kiosk, customer)
        assert restart_policies(kiosk) == policies

    def test_the_override_turns_backups_on_from_a_checkout_on_the_laptop(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        servers = kiosk.servers
        kiosk.migrate()
        print(kiosk.migrate("--write-overrides"))
        checkout = servers.hosts.home / kiosk.name
        checkout.mkdir()
        override = (kiosk.files / OWN_OVERRIDE).read_text()
        for name, text in {**KIOSK_FILES, OWN_OVERRIDE: override}.items():
            (checkout / name).write_text(text)
        servers.type(f"cd {checkout}; stack deploy --stable 0")
        assert_cluster_serves(kiosk, customer)
        backups = servers.stack("backup", "ls")
        assert "kiosk_orders" in backups
        assert "kiosk_dir-data" in backups

    @pytest.mark.variant(of="test_the_override_turns_backups_on_from_a_checkout_on_the_laptop")
    def test_the_laptops_values_do_not_replace_those_of_a_migrated_env_file(
        self, kiosk: Kiosk
    ) -> None:
        servers = kiosk.servers
        servers.import_image(SMALL, busybox_archive(), ["busybox", "sleep", "1d"])
        service = f"image: {SMALL}, stop_signal: SIGKILL, env_file: .env, environment: [KEY]"
        files = {"compose.yaml": f"services: {{app: {{{service}}}}}", ".env": "KEY=test\nLANG=C"}
        project = ComposeProject(servers, "memo")
        project.write({**files, "prod.env": "KEY=live"})
        project.run("docker compose --env-file prod.env up -d")
        try:
            project.migrate()
            checkout = shutil.copytree(project.files, servers.hosts.home / project.name)
            deploy = f"cd {checkout}; stack deploy --stable 0"
            assert "--env-file prod.env" in servers.type(deploy, code=1)
            servers.type(f"{deploy} --env-file prod.env")
            [(_, _, container)] = project.tasks()
            assert {"KEY=live", "LANG=C"} <= set(container["Config"]["Env"])
        finally:
            project.migrate("--undo", code=None)
            project.run("docker compose down")

    @pytest.mark.variant(
        of="test_compose_starts_neither_beside_a_task_nor_on_an_old_copy_until_the_undo"
    )
    def test_the_undo_brings_data_back_from_another_node(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        kiosk.servers.stack("volume", "move", "kiosk_orders", f"h{NEW_SERVER}")
        assert_cluster_serves(kiosk, customer)
        assert {host for _, host, _ in kiosk.tasks()} == {NEW_SERVER}
        print(kiosk.migrate("--undo"))
        assert_compose_serves(kiosk, customer)

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_a_second_run_finishes_a_deployment_that_was_killed(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        kill_on_both_sides(kiosk, phases.DEPLOYING)
        print(kiosk.migrate())
        assert_cluster_serves(kiosk, customer)

    @pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
    def test_a_second_run_removes_the_old_containers_after_a_kill(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        kill_on_both_sides(kiosk, phases.FINISHING, "--finish")
        print(kiosk.migrate("--finish"))
        assert kiosk.old_containers() == {}
        assert_cluster_serves(kiosk, customer)

    @pytest.mark.variant(
        of="test_all_orders_and_the_same_images_are_on_the_new_server_when_the_old_one_has_left"
    )
    def test_a_second_run_lets_the_old_server_leave_after_a_kill(
        self, kiosk: Kiosk, customer: Customer
    ) -> None:
        kill_on_laptop(kiosk, phases.LEAVING, "--leave")
        print(kiosk.migrate("--leave"))
        assert_cluster_serves(kiosk, customer)
        assert {host for _, host, _ in kiosk.tasks()} == {NEW_SERVER}
        assert nodes(kiosk.servers) == ["h2"]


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

    def test_if_one_project_fails_to_start_all_run_under_compose_again(
        self, market: Market, customer: Customer
    ) -> None:
        refusal = market.notes.migrate(code=1)
        assert "network market is shared with" in refusal
        command = refusal.partition("takes front, stall along: ")[2].strip()
        policies = restart_policies(market)
        market.run("docker ps -q -f name=stall-web-1 >data/licence")
        try:
            said = market.servers.type(command, code=3)
        finally:
            market.run("rm data/licence")
        assert "nginx is a front proxy (nginx)" in said
        assert "the licence is for another container" in said
        assert "front, notes, stall run with Compose again" in said
        self.assert_served(market, customer, by_cluster=False)
        assert restart_policies(market) == policies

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

    def test_a_site_with_a_login_gets_no_domain_and_keeps_the_old_proxy(
        self, market: Market
    ) -> None:
        said = market.migrate("--write-overrides")
        print(said)
        assert "(notes.test) gets no domain, as it has the directive auth_basic" in said
        assert "stall.test:8000" in (market.files / OWN_OVERRIDE).read_text()
        assert "http" not in (market.notes.files / OWN_OVERRIDE).read_text()
        assert not any("service rm" in line for line in printed_steps(said))

    @pytest.mark.variant(of="test_the_override_turns_backups_on_from_a_checkout_on_the_laptop")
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

    def test_the_undo_of_one_project_returns_its_group_with_the_rows_in_a_sqlite_log(
        self, market: Market, customer: Customer
    ) -> None:
        assert "also applies to front, stall" in market.notes.migrate("--undo")
        self.assert_served(market, customer, by_cluster=False)
        market.front.run("docker network prune -f; docker compose restart")
        assert market.add_note("third") == ["first", "second", "third"]
        assert not list(market.notes.files.glob("db.sqlite3-*"))

    @ANOTHER_PHASE
    def test_after_kills_the_whole_group_is_on_one_side_and_can_leave_the_server(
        self, market: Market, customer: Customer
    ) -> None:
        kill_on_both_sides(market, "Creating service stall_web")  # nginx is not deployed yet
        print(market.migrate())
        self.assert_served(market, customer, by_cluster=True)
        kill_on_both_sides(market, "notes_app", "--undo")
        print(market.migrate("--undo"))
        self.assert_served(market, customer, by_cluster=False)
        market.migrate()
        for option in ("--finish", "--leave"):
            assert "old containers of stall" in market.notes.migrate(option, code=2)
        print(market.migrate("--leave"))
        self.assert_served(market, customer, by_cluster=True)
        assert not market.run("docker network ls -q -f label=com.stackyard.former-network")
        assert not any(project.old_containers() for project in market.projects)
        assert market.add_note("fourth") == ["first", "second", "third", "fourth"]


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

    @pytest.mark.variant(
        of="test_compose_starts_neither_beside_a_task_nor_on_an_old_copy_until_the_undo"
    )
    def test_after_a_switch_by_hand_compose_starts_only_where_a_removed_stack_has_its_data(
        self, ledger: Ledger
    ) -> None:
        servers = ledger.servers
        rows = ledger.add_rows(1)
        ledger.run("docker compose down")
        if "h1" not in nodes(servers):
            servers.stack("node", "add", *servers.package, f"root@h{OLD_SERVER}")
        ledger.deploy()
        assert ledger.add_rows(1) == rows + 1
        servers.stack("stop", "ledger_db", "ledger_offline", "ledger_on-host")
        wait_for("the task's network to go", ledger.has_reserved_name)
        self.assert_compose_fails(ledger)

        servers.stack("volume", "move", "ledger_rows", f"h{NEW_SERVER}")
        servers.stack("volume", "prune", "--yes")
        servers.stack("rm", ledger.name)
        ledger.run("docker network prune -f")
        self.assert_compose_fails(ledger)
        assert "ledger_rows" not in ledger.run("docker volume ls -q")

        servers.stack("volume", "move", "ledger_rows", f"h{OLD_SERVER}")
        ledger.run("docker compose up -d; docker compose down")
        ledger.deploy()
        servers.stack("rm", ledger.name)
        ledger.run("docker compose up -d")
        assert ledger.add_rows(0) == rows + 1
        ledger.run("docker compose down")
