"""What the last release has set up keeps working while its nodes are upgraded one by one."""

import signal
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from cluster.features.backups.node.segments import LARGE_BYTES
from cluster.features.backups.node.stored_backup import StoredBackup
from stack.version import VERSION
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.host import ROOT, environment, run
from tools.lab.lab import Lab
from tools.lab.programs import released_checkout, released_client
from tools.lab.warm_start import WarmStarts
from tools.soak.proxy import ON_WORKERS, get
from tools.support.stored_backups import stored_backups, stored_file
from tools.workloads.checkouts import on
from tools.workloads.proxy_lab import IMAGE, Authority, import_caddy, set_names

DOMAIN = "shop.test"
REQUEST_PAUSE_S = 0.25
AT_ONCE = ("--resolve-image", "never", "--stable", "0")
STAY = "trap exit TERM; sleep 100000 & wait"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A manager and two workers of the last release."""
    with WarmStarts() as starts, Lab("upgrade", subnet="10.79.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        lab.checkout = released_checkout()
        lab.up(len(HOSTS), stackd=True)
        lab.checkout = ROOT
        lab.warm_starts = starts
        made = Cluster(lab, tmp_path)
        old_stack(made, "cluster", "init", "--advertise-addr", made.address(MANAGER))
        for host in WORKERS:
            made.join(host)
        assert not any(is_upgraded(made, host) for host in HOSTS)
        yield made


def old_stack(cluster: Cluster, *arguments: str) -> str:
    target = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    return run(released_client(), "-H", target, *arguments, env=environment()).stdout


def is_upgraded(cluster: Cluster, host: int) -> bool:
    return cluster.node(host)["Description"]["StackdVersion"].startswith(VERSION)


def restart(cluster: Cluster, host: int) -> None:
    """Restart the daemons as `stackd install` does, but without systemd."""
    cluster.lab.kill_stackd(host, signal.SIGTERM)
    cluster.lab.kill_netd(host, signal.SIGTERM)
    cluster.lab.start_netd(host)
    cluster.lab.start_stackd(host)


def upgrade(cluster: Cluster, host: int) -> None:
    restart(cluster, host)
    wait_for(f"h{host} to report its release", lambda: is_upgraded(cluster, host))
    cluster.wait_for_node(host, "ready")


class Shop:
    """A web server, a cron job, and on each worker a volume with backups on both other nodes."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.lab = cluster, cluster.lab
        self._certificate = directory / "site.pem"
        self._docker_dirs = {  # asked once, as an engine starts programs to answer
            host: self.lab.path_in(host, self.lab.engine(host, "GET", "/info")["DockerRootDir"])
            for host in HOSTS
        }

    def set_up(self) -> None:
        import_caddy(self.lab)
        made = run(
            "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
            "-nodes", "-days", "90", "-subj", "/CN=shop", "-keyout", "-",
            "-addext", f"subjectAltName=DNS:{DOMAIN},DNS:*.{DOMAIN}",
        )  # fmt: skip
        self._certificate.write_text(made.stdout)
        set_names(self.lab, {"old.test": self.cluster.address(MANAGER)})
        self.authority = Authority(self.lab, self._certificate.with_name("authority"))
        old_stack(
            self.cluster,
            *("proxy", "up", *self.authority.options, "--stable", "0"),
            *("--certificate", str(self._certificate), "--constraint", "node.hostname==h3"),
        )
        self.deploy(DOMAIN)

    def deploy(self, *domains: str) -> None:
        """Deploy with the old client, and wait until the last of the domains is served."""
        old_stack(self.cluster, "deploy", "-c", self._compose_file(domains), *AT_ONCE, "shop")
        wait_for(domains[-1], lambda: self.get(domains[-1]) == "hello")

    def _compose_file(self, domains: Sequence[str]) -> str:
        job = {key: value for key, value in lean().items() if key != "deploy"}
        services = {
            "web": {
                "image": IMAGE,
                "command": ["caddy", "respond", "--listen", ":8080", "hello"],
                "x-stack": {"http": [f"{domain}:8080" for domain in ("old.test", *domains)]},
                "deploy": {"placement": on(2)},
            },
            "job": {**job, "entrypoint": ["true"], "x-stack": {"schedule": "@every 10s"}},
        }
        volumes = {}
        for host in WORKERS:
            services[f"db{host}"] = {
                **lean(placement=on(host)),
                "command": ["sh", "-c", STAY],
                "volumes": [f"data{host}:/data"],
            }
            volumes[f"data{host}"] = {"x-stack": {"backups": 2, "every": "10s"}}
        return self.cluster.compose_file({"services": services, "volumes": volumes})

    def get(self, domain: str) -> str:
        """The answer of a domain, or curl's error."""
        done = self.lab.enter(
            MANAGER, "curl", "-sS", "-m", "30", "--cacert", str(self._certificate),
            "--connect-to", f"::{self.cluster.address(MANAGER)}:", f"https://{domain}/",
            check=False,
        )  # fmt: skip
        return done.stdout + done.stderr

    @contextmanager
    def visited(self) -> Iterator[None]:
        """Request the domain as long as the context lasts; every request must be answered."""
        is_over = threading.Event()

        def visit() -> set[str]:
            answers = set()
            while not is_over.wait(REQUEST_PAUSE_S):
                answers.add(self.get(DOMAIN))
            return answers

        with ThreadPoolExecutor(1) as pool:
            visits = pool.submit(visit)
            try:
                yield
            finally:
                is_over.set()
        assert visits.result() == {"hello"}

    def check(self, stage: str) -> None:
        """What is written now reaches both other nodes, and the job runs again."""
        earlier = {task.id for task in self.cluster.tasks("shop_job")}
        for host in WORKERS:
            volume = self._docker_dirs[host] / f"volumes/shop_data{host}/_data"
            (volume / "large").write_bytes(large_file(stage))
            (volume / "stage").write_text(stage)
        missing = {(source, target) for source in WORKERS for target in HOSTS if source != target}

        def have_arrived() -> bool:
            for pair in list(missing):
                if any(has_stage(backup, stage) for backup in self._backups(*pair)):
                    missing.remove(pair)
            return not missing

        try:
            wait_for(f"new backups {stage}", have_arrived)
        except AssertionError as error:
            error.add_note(f"missing, as (source, target): {sorted(missing)}")
            error.add_note(self.cluster.stack("volume", "ls", code=None).stdout)
            raise
        wait_for(f"a new run of the job {stage}", lambda: self._completed_runs() - earlier)

    def containers(self) -> set[str]:
        """The IDs of the containers that shall keep running."""
        return {one.id for one in self.cluster.containers() if one.service != "shop_job"}

    def _completed_runs(self) -> set[str]:
        return {task.id for task in self.cluster.tasks("shop_job") if task.state == "complete"}

    def _backups(self, source: int, target: int) -> list[StoredBackup]:
        backups = self._docker_dirs[target] / f"stackyard-copies/shop_data{source}"
        return [StoredBackup(directory) for directory in stored_backups(backups)]


def large_file(stage: str) -> bytes:
    """The content of a file that is backed up block by block."""
    return stage.encode().ljust(LARGE_BYTES, b".")


def has_stage(backup: StoredBackup, stage: str) -> bool:
    """Whether a backup has the small file and the large one that a stage has written."""
    with suppress(FileNotFoundError):  # the next backup has replaced it
        if stored_file(backup.directory, "stage").read_text() != stage:
            return False
        [large] = backup.large_files()
        return backup.segment(large.segments[0]).read().data == large_file(stage)
    return False


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_backups_a_domain_and_a_cron_job_keep_working_throughout_an_upgrade(
    cluster: Cluster, tmp_path: Path
) -> None:
    shop = Shop(cluster, tmp_path)
    shop.set_up()
    containers = shop.containers()
    with shop.visited():
        shop.check("before the upgrade")
        wait_for("the old proxy's certificate", lambda: is_certified(cluster, "old.test"))
        for host, stage in (
            (2, "with a new worker under the old leader"),
            (MANAGER, "with an old worker under the new leader"),
            (3, "after the upgrade"),
        ):
            upgrade(cluster, host)
            shop.check(stage)
            shop.deploy(DOMAIN, f"h{host}.{DOMAIN}")  # the proxy still gets new routes
    assert shop.containers() == containers

    with shop.visited():  # the image, the authority and the own certificate are kept
        cluster.stack("proxy", "up", *ON_WORKERS, *AT_ONCE)
    assert get(cluster, shop.authority.root, "https://old.test/") == "hello 200"
    counts = shop.authority.counts()
    assert (counts["accounts"], counts["certificates"]) == (1, 1)


def is_certified(cluster: Cluster, name: str) -> bool:
    routes = cluster.api("GET", "/stackyard/entry")["Routes"]
    return any(one["Certificate"] for one in routes if one["Name"] == name)
