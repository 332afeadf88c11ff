"""`scripts/soak upgrade`: a site of the last release is upgraded as the manual says, while in use.

The client of that release sets up three hosts with systemd, the reverse proxy, PostgreSQL with
backups, a service that mounts a SQLite file, and a preview of all that. This checkout's client then
takes the steps of docs/reference/upgrade.md, which must restart no container of the site. A
pipeline with the last release's client and token is then refused, as the database's port is open
without an address. With the printed step it deploys a change, and does not restart the database.
All the while, a laptop requests both domains over HTTPS through each node, and writes rows over one
connection. Needs root.
"""

import argparse
import json
import re
import shlex
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle, product
from pathlib import Path

from stack.engine_api.proxy import OUTDATED
from tools.lab.cluster import wait_for
from tools.lab.ending import until_signal
from tools.lab.host import ROOT, LabError, environment, run
from tools.lab.lab import Lab
from tools.lab.programs import released_client, tool
from tools.lab.ssh_hosts import SshHosts
from tools.support.packages import LAST_RELEASE, release_archive
from tools.workloads import sqlite_notes
from tools.workloads.checkouts import on
from tools.workloads.proxy_lab import IMAGE, caddy_archive
from tools.workloads.real_databases import ACCOUNT, PASSWORD, PGDATA, POSTGRES_IMAGE

HOSTS = (1, 2, 3)
NOTES_HOST = 1
NOTE = "first"
NOTES_VOLUME = "shop_file-notes.db"
DOMAIN = "shop.test"
PREVIEW = "shop-pr-1"
DOMAINS = (DOMAIN, f"{PREVIEW}.{DOMAIN}")
PAUSE_S = 0.1
"""Between two requests, and between two rows."""
NO_REGISTRY = "--resolve-image never"
OPEN_PORT = "5432:5432"
PIPELINE_OPTIONS = "--build --atomic --require-variables --strict --protect-data --timeout 10m"
"""Those of the last release's guide, except `--store-images`, which needs a registry."""
PROJECT = {
    "services": {
        "web": {
            "image": IMAGE,
            "command": ["caddy", "file-server", "--listen", ":8080", "--root", "/site"],
            "volumes": ["./site:/site:ro"],
            "x-stack": {"http": f"{DOMAIN}:8080"},
            "deploy": {"replicas": 2},
        },
        "db": {
            "image": POSTGRES_IMAGE,
            "environment": ACCOUNT,
            "ports": [OPEN_PORT],
            "volumes": [f"data:{PGDATA}"],
        },
        "notes": {
            **sqlite_notes.notes_service("./notes.db:/srv/db.sqlite3", placement=on(NOTES_HOST)),
            "image": "stackyard/python:1",
        },
    },
    "volumes": {"data": {"x-stack": {"backups": 1, "every": "1m"}}},
}
CONTAINERS = "docker ps -q --no-trunc --filter name=shop_"
OF_ALL_SERVICES = "label=com.docker.swarm.service.name"
OF_SITE_AND_PREVIEW = "name=^shop"
OF_THE_DATABASE = f"{OF_ALL_SERVICES}=shop_db"


class Site:
    """The hosts, and the project's directory on the laptop."""

    def __init__(self, hosts: SshHosts) -> None:
        self.hosts = hosts
        self.directory = hosts.home / "shop"
        self.addresses = [hosts.lab.host(host).address for host in HOSTS]
        self.old_client = released_client()
        self.token_file = hosts.home / "token"

    def set_up(self) -> None:
        """Install the last release with its own client, and deploy the site."""
        self.hosts.up(len(HOSTS))
        (self.directory / "site").mkdir(parents=True)
        (self.directory / "site/index.html").write_text("hello")
        (self.directory / "notes.db").touch()
        (self.directory / "compose.yaml").write_text(json.dumps(PROJECT))
        caddy = self.hosts.home / "caddy.tar"
        caddy.write_bytes(caddy_archive())
        for host in HOSTS:
            self.hosts.start_engine(host, "20.10")
            self.hosts.run(host, f"docker import {caddy} {IMAGE}")
            self.hosts.run(host, f"docker load -qi {ROOT}/.lab/images/guestbook.tar")
        made = run(
            "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "90",
            "-subj", "/CN=shop", "-addext", f"subjectAltName=DNS:{DOMAIN},DNS:*.{DOMAIN}",
            "-keyout", "-",
        )  # fmt: skip
        (self.directory / "site.pem").write_text(made.stdout)
        old = self.old_client
        self.type(
            f"{old} node add --package {release_archive(LAST_RELEASE)} root@h1 root@h2 root@h3"
        )
        self.type(f"{old} proxy up --image {IMAGE} {NO_REGISTRY} --certificate site.pem")
        self.type(f"{old} deploy {NO_REGISTRY}")
        self.type(f"{old} deploy {NO_REGISTRY} --preview {PREVIEW}")
        create_token = f"{old} token create ci --stack shop --remote -c compose.yaml"
        self.type(f"({create_token} >{self.token_file})")
        wait_for("the domains", lambda: all(self.get(*way) == "hello" for way in self.ways()))
        wait_for("PostgreSQL", lambda: self.sql("create table items (id int primary key)"))
        wait_for("the note", lambda: self.notes(added=NOTE))
        self.type(f"{old} backup run shop_data")

    def type(self, command: str) -> str:
        """Type a command in the project's directory; it must succeed."""
        script = f"cd {shlex.quote(str(self.directory))}; {command} 2>&1"
        done = self.hosts.on_laptop(
            "sh", "-c", script, variables={"STACK_BACKUP_PASSPHRASE": PASSWORD}
        )
        print(f"$ {command}\n{done.stdout}", flush=True)
        if done.returncode:
            raise LabError(f"{command} ended with exit code {done.returncode}")
        return done.stdout

    def ways(self) -> list[tuple[str, str]]:
        """Return each node's address with each domain."""
        return list(product(self.addresses, DOMAINS))

    def get(self, address: str, domain: str, page: str = "") -> str:
        """Return a domain's page through a node, or curl's error."""
        done = self.hosts.on_laptop(
            "curl", "-sS", "-m", "30", "--noproxy", "*", "--cacert", str(self.directory / "site.pem"),
            "--connect-to", f"::{address}:", f"https://{domain}/{page}",
        )  # fmt: skip
        return done.stdout + done.stderr

    def psql(self, address: str) -> list[str]:
        """Return the command that talks to the database through a node."""
        unpacked = tool("psql")
        libraries = ":".join(map(str, unpacked.glob("usr/lib/*-linux-gnu")))
        return [
            *("env", f"LD_LIBRARY_PATH={libraries}", f"PGPASSWORD={PASSWORD}"),
            *(str(unpacked / "usr/lib/postgresql/15/bin/psql"), "-h", address, "-U", "app"),
            *("-At", "-v", "ON_ERROR_STOP=1"),
        ]

    def sql(self, statement: str) -> str:
        """Return the result of a statement; nothing if it fails."""
        return self.hosts.on_laptop(*self.psql(self.addresses[0]), "-c", statement).stdout.strip()

    def notes(self, added: str = "") -> list[str]:
        """Return the notes in the SQLite file, after adding one if it is given."""
        request = f"wget -qO- {sqlite_notes.ADDRESS}/"
        if added:
            request = f"wget -qO- --post-data= {sqlite_notes.ADDRESS}/{added}"
        return self.hosts.run(NOTES_HOST, f"docker exec $({CONTAINERS}notes) {request}").split()

    def containers(self, selection: str) -> list[str]:
        """Return the name and the start time of each container that a filter of Docker selects."""
        command = (
            f"docker ps -q --filter {selection}"
            " | xargs -r docker inspect -f '{{.Name}}@{{.State.StartedAt}}'"
        )
        return sorted(line for host in HOSTS for line in self.hosts.run(host, command).split())

    def address_beside_database(self) -> str:
        """Return a node from which the way to the database leads over the cluster's network."""
        host = next(one for one in HOSTS if not self.hosts.run(one, f"{CONTAINERS}db"))
        return self.hosts.lab.host(host).address


def visit(site: Site, is_over: Callable[[], bool]) -> Counter[str]:
    """Request the domains through the nodes in turn, and count the answers."""
    answers: Counter[str] = Counter()
    ways = cycle(site.ways())
    while not is_over():
        answers[site.get(*next(ways))] += 1
    return answers


def write_rows(site: Site, is_over: Callable[[], bool]) -> int:
    """Insert rows over one connection, and return how many the database has acknowledged."""
    command = site.hosts.argv_on_laptop(*site.psql(site.address_beside_database()))
    rows = 0
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, env=environment()
    ) as session:
        assert session.stdin
        assert session.stdout
        while not is_over():
            session.stdin.write(f"insert into items values ({rows});\n".encode())
            if not session.stdout.readline():
                raise LabError(f"the connection to the database ended after {rows} rows")
            rows += 1
    return rows


@contextmanager
def in_use(site: Site) -> Iterator[None]:
    """Use the site as long as the context lasts; no request may fail, and no row be missing."""
    end = threading.Event()
    with ThreadPoolExecutor() as pool:
        visits = pool.submit(visit, site, lambda: end.wait(PAUSE_S))
        writes = pool.submit(write_rows, site, lambda: end.wait(PAUSE_S))
        try:
            yield
        finally:
            end.set()
    stored = site.sql("select count(*) from items")
    print(
        f"answers: {dict(visits.result())}; rows: {writes.result()} acknowledged, {stored} stored"
    )
    if set(visits.result()) != {"hello"} or stored != str(writes.result()):
        raise LabError("a request has failed, or a row is missing")


@contextmanager
def same_containers(site: Site, selection: str) -> Iterator[None]:
    """Fail if a selected container is restarted or replaced while the context lasts."""
    before = site.containers(selection)
    yield
    after = site.containers(selection)
    if not before or after != before:
        raise LabError(f"containers were restarted: {before} are now {after}")
    print(f"all {len(before)} containers have kept running")


def deploy_from_pipeline(site: Site) -> None:
    """Release a new page as a pipeline does that has pinned the last release's client."""
    (site.directory / "site/news.html").write_text("news")
    home = site.hosts.home / "pipeline"  # without the administrator's saved cluster and SSH key
    home.mkdir()
    client = f'HOME={home} STACK_TOKEN="$(cat {site.token_file})" {site.old_client}'
    deploy = f"{client} deploy {NO_REGISTRY} {PIPELINE_OPTIONS} shop"
    step = re.search(r'open it to everybody as "(.+?)"', site.type(f"! {deploy}"))
    if step is None:
        raise LabError("the pipeline is not told how to keep the database's port open")
    file = site.directory / "compose.yaml"
    file.write_text(file.read_text().replace(OPEN_PORT, step[1]))
    site.type(deploy)
    pages = {site.get(address, DOMAIN, "news.html") for address in site.addresses}
    if pages != {"news"}:
        raise LabError(f"the pipeline's release is not served: {pages}")


def upgrade(site: Site) -> None:
    """Take the manual's steps, and then restore the database from a backup of the new release."""
    new = Path(sys.executable).with_name("stack")
    package = release_archive()
    with in_use(site):
        with same_containers(site, OF_ALL_SERVICES):
            began = time.monotonic()
            said = site.type(f"{new} cluster upgrade --package {package}")
            print(f"the upgrade took {time.monotonic() - began:.0f} s")
        if OUTDATED not in said or OUTDATED not in site.type(f"{new} cluster doctor"):
            raise LabError("the owner is not told to replace the proxy")
        with same_containers(site, OF_SITE_AND_PREVIEW):
            site.type(f"{new} proxy up {NO_REGISTRY}")
        with same_containers(site, OF_THE_DATABASE):
            deploy_from_pipeline(site)
        with same_containers(site, OF_SITE_AND_PREVIEW):
            site.type(f"{new} diff {NO_REGISTRY}")
            site.type(f"{new} deploy {NO_REGISTRY}")
            site.type(f"{new} cluster doctor")
    wait_for("the default backup", lambda: NOTES_VOLUME in site.type(f"{new} backup ls"))
    if site.notes() != [NOTE]:
        raise LabError("the SQLite file has lost its note")
    nodes = json.loads(site.type(f"{new} node ls --format json"))
    if not all(f"-{node['StackdVersion']}-linux" in package.name for node in nodes):
        raise LabError(f"not all nodes run {package.name}")
    rows = site.sql("select count(*) from items")
    site.type(f"{new} backup run shop_data")
    backups = json.loads(site.type(f"({new} backup ls --format json shop_data 2>/dev/null)"))
    site.sql("delete from items")
    site.type(f"{new} backup restore --yes --id {backups[0]['ID']} shop_data")
    if wait_for("PostgreSQL", lambda: site.sql("select count(*) from items")) != rows:
        raise LabError(f"the restored database does not have its {rows} rows")


def main() -> int:
    """Run the soak test in a lab of its own."""
    argparse.ArgumentParser("scripts/soak upgrade", description=__doc__).parse_args()
    run(str(ROOT / "scripts/build-test-image"), "guestbook")
    with Lab("upgrade-soak", subnet="10.104.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        site = Site(SshHosts(lab, with_engine=HOSTS))
        try:
            site.set_up()
            upgrade(site)
        except (LabError, AssertionError) as error:
            for host in HOSTS:
                print(site.hosts.run(host, "journalctl -u stackd -n 60 -o cat", check=False))
            print(f"FAILED: {error}")
            return 1
    print("passed")
    return 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
