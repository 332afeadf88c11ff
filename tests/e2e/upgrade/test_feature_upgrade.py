"""Backups, a domain and a cron job keep working while a cluster of 1492e12b is upgraded.

The client of that release sets them up, with the commands and compose keys that it has.
"""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from cluster.features.backups.node.segments import LARGE_BYTES
from cluster.features.backups.node.stored_backup import StoredBackup
from stack.engine_api.proxy import SERVICE
from tests.e2e.upgrade.earlier_releases import hosts_with, upgrade
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.host import environment, run
from tools.lab.programs import tool
from tools.soak.proxy import ON_WORKERS, get
from tools.workloads.proxy_lab import IMAGE, Authority, import_caddy, set_names

RELEASE = "1492e12b"
DOMAIN = "shop.test"
REQUEST_PAUSE_S = 0.25
AT_ONCE = ("--resolve-image", "never", "--stable", "0")
STAY = "trap exit TERM; sleep 100000 & wait"


def on(host: int) -> dict[str, Any]:
    return {"constraints": [f"node.hostname==h{host}"]}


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
        cluster = self.cluster
        self.old_stack("cluster", "init", "--advertise-addr", cluster.address(MANAGER))
        for host in WORKERS:
            cluster.join(host)
        import_caddy(self.lab)
        made = run(
            "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
            "-nodes", "-days", "90", "-subj", "/CN=shop", "-keyout", "-",
            "-addext", f"subjectAltName=DNS:{DOMAIN},DNS:*.{DOMAIN}",
        )  # fmt: skip
        self._certificate.write_text(made.stdout)
        set_names(self.lab, dict.fromkeys(("old.test", "new.test"), self.cluster.address(MANAGER)))
        self.authority = Authority(self.lab, self._certificate.with_name("authority"))
        self.old_stack(
            *("entry", "up", *self.authority.options, "--stable", "0"),
            *("--certificate", str(self._certificate), "--constraint", "node.hostname==h3"),
        )
        self.deploy(DOMAIN)

    def deploy(self, *domains: str) -> None:
        """Deploy with the old client, and wait until the last of the domains is served."""
        self.old_stack("deploy", "-c", self._compose_file(domains), *AT_ONCE, "shop")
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
            volumes[f"data{host}"] = {"x-stack": {"copies": 2, "every": "10s"}}
        return self.cluster.compose_file({"services": services, "volumes": volumes})

    def old_stack(self, *arguments: str) -> str:
        program = str(tool(f"stackyard-{RELEASE}") / ".venv/bin/stack")
        target = f"unix://{self.lab.host(MANAGER).stackd_socket}"
        return run(program, "-H", target, *arguments, env=environment()).stdout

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

    def check(self, stage: str, upgraded: Collection[int] = ()) -> None:
        """What is written now reaches both other nodes, and the job runs again.

        A backup is block-wise exactly if the manager and both of its nodes are `upgraded`.
        """
        earlier = {task.id for task in self.cluster.tasks("shop_job")}
        for host in WORKERS:
            volume = self._docker_dirs[host] / f"volumes/shop_data{host}/_data"
            (volume / "large").write_bytes(large_file(stage))
            (volume / "stage").write_text(stage)
        missing = {(source, target) for source in WORKERS for target in HOSTS if source != target}

        def have_arrived() -> bool:
            for pair in list(missing):
                is_blockwise = all(host in upgraded for host in (MANAGER, *pair))
                backups = [one for one in self._backups(*pair) if one.is_blockwise == is_blockwise]
                if any(has_stage(backup, stage) for backup in backups):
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
        return [StoredBackup(directory) for directory in backups.glob("[!.]*")]


def large_file(stage: str) -> bytes:
    """The content of a file that only upgraded nodes back up block by block."""
    return stage.encode().ljust(LARGE_BYTES, b".")


def has_stage(backup: StoredBackup, stage: str) -> bool:
    """Whether a backup has the small file and the large one that a stage has written."""
    with suppress(FileNotFoundError):  # the next backup has replaced it
        if (backup.tree / "stage").read_text() != stage:
            return False
        if not backup.is_blockwise:
            return (backup.tree / "large").read_bytes() == large_file(stage)
        [large] = backup.large_files()
        return backup.segment(large.segments[0]).read().data == large_file(stage)
    return False


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with hosts_with(RELEASE) as cluster:
        made = Shop(cluster, tmp_path)
        made.set_up()
        yield made


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_backups_a_domain_and_a_cron_job_keep_working_throughout_an_upgrade(
    shop: Shop, tmp_path: Path
) -> None:
    cluster = shop.cluster

    def is_old(host: int) -> bool:
        return cluster.node(host)["Description"]["StackdVersion"].endswith(f"+g{RELEASE[:7]}")

    assert all(map(is_old, HOSTS))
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
            wait_for(f"h{host} to report its release", lambda host=host: not is_old(host))
            shop.check(stage, upgraded=[one for one in HOSTS if not is_old(one)])
            shop.deploy(DOMAIN, f"h{host}.{DOMAIN}")  # the proxy still gets new routes
    assert shop.containers() == containers
    upgrade_the_proxy(shop, tmp_path)


def is_certified(cluster: Cluster, name: str) -> bool:
    routes = cluster.api("GET", "/stackyard/entry")["Routes"]
    return any(one["Certificate"] for one in routes if one["Name"] == name)


def upgrade_the_proxy(shop: Shop, directory: Path) -> None:
    """The old proxy gets certificates but no protected domain; its successor has both."""
    cluster, authority = shop.cluster, shop.authority
    (directory / "users").write_text("ann:secret")
    web = {
        "image": IMAGE,
        "command": ["caddy", "respond", "--listen", ":80", "hello"],
        "secrets": ["users"],
        "x-stack": {"http": ["new.test", {"name": f"staging.{DOMAIN}", "password": "users"}]},
    }
    secrets = {"users": {"file": str(directory / "users")}}
    file = cluster.compose_file({"services": {"web": web}, "secrets": secrets})
    assert "'stack proxy up' again" in cluster.stack("deploy", "-c", file, *AT_ONCE, "new").stderr
    stored = ("exec", SERVICE, "sh", "-c", "cat /run/entry/storage/*/*/new.test/*.key")
    wait_for("the leader's certificate", lambda: is_certified(cluster, "new.test"))
    wait_for("its delivery", lambda: cluster.stack(*stored, code=None).stdout)
    both = "https://{old,new}.test/"
    assert get(cluster, authority.root, both) == "hello 200" * 2
    assert shop.get(f"staging.{DOMAIN}").startswith("no service has this name")

    with shop.visited():  # the image, the authority and the own certificate are kept
        cluster.stack("proxy", "up", *ON_WORKERS, "--resolve-image", "never", "--stable", "0")
    assert get(cluster, authority.root, both) == "hello 200" * 2
    assert "needs a password" in shop.get(f"staging.{DOMAIN}")
    assert shop.get(f"ann:secret@staging.{DOMAIN}") == "hello"
    assert (authority.counts()["accounts"], authority.counts()["certificates"]) == (1, 2)
