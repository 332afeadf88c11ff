"""A shop on hosts with systemd and sshd, for the tests of what is left when a server dies.

It has PostgreSQL, an image that was built on the first host, a secret and a domain.
"""

import json
import re
import shlex
import shutil
import time
from collections.abc import Mapping
from pathlib import Path

from tests.e2e.hosts.rebooted_site import NO_REGISTRY, STACK, Site
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT, run
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.proxy_lab import IMAGE, caddy_archive
from tools.workloads.real_databases import ACCOUNT, PGDATA, POSTGRES_IMAGE, PSQL

PAGE = "built secret"
_DOCKERFILE = f"FROM {SMALL}\nCOPY built /built\n"
_SERVE = "cat /built /run/secrets/word >/tmp/index.html; exec busybox httpd -f -p 8000 -h /tmp"


class Shop(Site):
    """The hosts, and the user at the laptop."""

    def boot(self, archive: Path) -> None:
        """Start the hosts, with the images that a registry would have."""
        run(str(ROOT / "scripts/build-test-image"), "guestbook")
        self.hosts.up(len(self.names))
        self.package = f"--package={archive}"
        for name in self.names:
            self._give_images(name)

    def open_on_first_host(self, backups: Mapping[str, object]) -> None:
        """Make a cluster of h1, with the shop and its empty table."""
        self.stack("node", "add", self.package, "root@h1")
        self.deploy_from_project("h1", backups)
        self.query("h1", "create table items (id serial); select 1")

    def deploy_from_project(self, builder: str, backups: Mapping[str, object]) -> None:
        """Start the proxy, and deploy the shop from a project that is then deleted."""
        self.hosts.path_in(builder, "/root/small.tar").write_bytes(busybox_archive())
        self.hosts.run(builder, f"docker import /root/small.tar {SMALL}")
        self.stack("proxy", "up", "--image", IMAGE, "--ca", "local", *NO_REGISTRY)
        (self.hosts.home / "root.pem").write_text(self.output("proxy", "root"))
        project = self.hosts.home / "project"
        project.mkdir()
        (project / "Dockerfile").write_text(_DOCKERFILE)
        (project / "built").write_text("built ")
        (project / "word").write_text("secret")
        (project / "compose.yml").write_text(json.dumps(_project(backups)))
        self.stack("deploy", "-c", str(project / "compose.yml"), "--build", "--build-on", builder,
                   *NO_REGISTRY, "shop")  # fmt: skip
        shutil.rmtree(project)

    def output(self, *arguments: str) -> str:
        return self.hosts.on_laptop(STACK, *arguments).stdout

    def printed_steps(self) -> list[list[str]]:
        """Return the commands in the error about the missing leader, once that has any."""

        def steps() -> list[str]:
            said = self.hosts.on_laptop(STACK, "ls").stderr
            print(said, flush=True)
            return re.findall(r"`stack ([^`]+)`", said)

        return [shlex.split(step) for step in wait_for("the steps", steps, pause_s=1)]

    def databases(self, name: str) -> list[str]:
        """Return the containers of PostgreSQL that run on a host."""
        return self.hosts.run(name, "docker ps -q --filter name=shop_db").split()

    def query(self, name: str, statement: str) -> str:
        """Return the result of a statement as soon as the database on a host gives one."""
        psql = shlex.quote(f"{PSQL} -c {shlex.quote(statement)}")
        script = f"docker exec $(docker ps -q --filter name=shop_db) sh -c {psql}"
        return wait_for("PostgreSQL", lambda: self.hosts.run(name, script, check=False), pause_s=1)

    def add_rows(self, name: str) -> set[str]:
        insert = "insert into items select from generate_series(1, 100) returning id"
        return set(self.query(name, insert).split())

    def rows(self, name: str) -> set[str]:
        return set(self.query(name, "select id from items").split())

    def wait_for_page(self, name: str) -> None:
        """Wait until a host serves the domain with a certificate of the first cluster's root."""
        address = self.hosts.lab.host(name).address
        fetch = ["curl", "-sSim3", "--noproxy", "*", "--cacert", str(self.hosts.home / "root.pem")]
        fetch += ["--resolve", f"shop.test:443:{address}", "https://shop.test/"]
        try:
            wait_for("the page", lambda: PAGE in self.hosts.on_laptop(*fetch).stdout, pause_s=1)
        except AssertionError:
            print(self.hosts.on_laptop(*fetch))
            print(self.output("ps", "shop"), self.output("cluster", "doctor"))
            print(self.hosts.run(name, "journalctl -u stackd -u stack-netd -n 100"), flush=True)
            raise

    def _give_images(self, name: str) -> None:
        self.hosts.start_engine(name, "20.10")
        self.hosts.path_in(name, "/root/caddy.tar").write_bytes(caddy_archive())
        self.hosts.run(name, f"docker import /root/caddy.tar {IMAGE}")
        self.give_postgres(name)


def report(what: str, since_s: float) -> None:
    """Print a figure for the manual."""
    print(f"MEASURED: {what} after {time.monotonic() - since_s:.0f} s", flush=True)


def _project(backups: Mapping[str, object]) -> dict[str, object]:
    web = {
        "build": ".",
        "command": ["sh", "-c", _SERVE],
        "init": True,
        "secrets": ["word"],
        "depends_on": ["db"],
        "x-stack": {"http": "shop.test:8000"},
    }
    db = {"image": POSTGRES_IMAGE, "environment": ACCOUNT, "volumes": [f"data:{PGDATA}"]}
    return {
        "services": {"web": web, "db": db},
        "secrets": {"word": {"file": "word"}},
        "volumes": {"data": {"x-stack": {"verify": False, **backups}}},
    }
