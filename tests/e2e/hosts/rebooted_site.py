"""A site on hosts with systemd and sshd, and its visitors, for the tests of `stack node reboot`."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tools.lab.cluster import wait_for
from tools.lab.host import ROOT, environment, run
from tools.lab.programs import tool
from tools.lab.ssh_hosts import SshHosts
from tools.lab.updates import publishing
from tools.support.packages import release_archive
from tools.workloads.proxy_lab import IMAGE, caddy_archive
from tools.workloads.real_databases import ACCOUNT, PASSWORD, PGDATA, POSTGRES_IMAGE

STACK = str(Path(sys.executable).with_name("stack"))
NO_REGISTRY = ("--resolve-image", "never")
SHOP = {
    "services": {
        "web": {
            "image": IMAGE,
            "command": ["caddy", "respond", "--listen", ":8080", "hello"],
            "healthcheck": {
                "test": ["CMD", "wget", "-qO-", "http://127.0.0.1:8080"],
                "interval": "30s",
            },
            "depends_on": ["db"],
            "x-stack": {"http": "shop.test:8080"},
            "deploy": {"replicas": 2, "update_config": {"order": "start-first"}},
        },
        "db": {
            "image": POSTGRES_IMAGE,
            "environment": ACCOUNT,
            "ports": ["0.0.0.0:5432:5432"],
            "volumes": [f"data:{PGDATA}"],
        },
    },
    "volumes": {"data": {"x-stack": {"backups": 1, "failover_after": "20s"}}},
}

# Only connections that fail are tried again, so a request that a node breaks off is lost.
_HAPROXY = """
global
  maxconn 100
defaults
  timeout connect 3s
  timeout client 60s
  timeout server 60s
  timeout check 30s
  retries 3
  option redispatch 1
  default-server check inter 2s fall 2 rise 1
listen web
  bind 127.0.0.1:8080
  mode http
  http-request set-header X-Forwarded-Proto https
  option httpchk GET /.well-known/stackyard-entry
{web}
listen db
  bind 127.0.0.1:5432
{db}
"""
_VISITOR = """
import http.client, time
while True:
    connection = http.client.HTTPConnection("127.0.0.1", 8080)
    try:
        connection.request("GET", "/", headers={"Host": "shop.test"})
        response = connection.getresponse()
        print(response.status, *response.read().decode().split(), flush=True)
    except (OSError, http.client.HTTPException) as error:
        print(repr(error), flush=True)
    connection.close()
    time.sleep(0.2)
"""
# Prints the ID of each row that the database has acknowledged.
_WRITER = """
while sleep 2; do
    printf '%s\\n' 'insert into items default values returning id \\watch 0.5' | "$@" 2>/dev/null
done
"""
_UNLESS_BROKEN = "[ ! -e /root/broken ] || { echo the disk has another ID; exit 1; }"


class Site:
    """The hosts, and the user at the laptop."""

    def __init__(self, hosts: SshHosts, count: int) -> None:
        self.hosts = hosts
        self.names = [f"h{number}" for number in range(1, count + 1)]

    def set_up(self) -> None:
        """Make a cluster with autolock and the reverse proxy, whose last but one host has the data."""
        run(str(ROOT / "scripts/build-test-image"), "guestbook")
        package = str(release_archive())
        self.hosts.up(len(self.names))
        for name in self.names:
            self.hosts.start_engine(name, "20.10")
            self.hosts.path_in(name, "/root/caddy.tar").write_bytes(caddy_archive())
            self.hosts.run(name, f"docker import /root/caddy.tar {IMAGE}")
        home = self.names[-2]
        self.give_postgres(home)
        self.publish("patched", "1")
        self.on_each("dpkg --install /root/updates/patched_1.deb")
        self.stack("node", "add", "--package", package, *(f"root@{name}" for name in self.names))
        self.stack("cluster", "lock", "on")
        laptop = self.hosts.laptop.address
        proxy = ("--image", IMAGE, "--ca", "local", "--behind", laptop)
        self.stack("proxy", "up", *proxy, *NO_REGISTRY)
        others = [name for name in self.names if name != home]
        self.set_availability("pause", *others)
        self.deploy("shop", SHOP)
        self.set_availability("active", *others)
        self.sql("create table if not exists items (id uuid default gen_random_uuid()); select 1")

    def give_postgres(self, *names: str) -> None:
        for name in names:
            self.hosts.run(name, f"docker load -qi {ROOT}/.lab/images/guestbook.tar")

    def publish(self, name: str, version: str) -> None:
        """Put a package into the hosts' repositories; it fails to install beside /root/broken."""
        self.on_each(publishing(name, version, _UNLESS_BROKEN))

    def on_each(self, script: str) -> dict[str, str]:
        return {name: self.hosts.run(name, script).strip() for name in self.names}

    def boot_ids(self) -> dict[str, str]:
        return self.on_each("cat /proc/sys/kernel/random/boot_id")

    def rebooted_since(self, boot_ids: dict[str, str]) -> list[str]:
        return [name for name, boot_id in self.boot_ids().items() if boot_id != boot_ids[name]]

    def versions(self, package: str) -> set[str]:
        return set(self.on_each(f"dpkg-query -W -f '${{Version}}' {package}").values())

    def stack(self, *arguments: str, code: int = 0) -> str:
        done = self.hosts.on_laptop(STACK, *arguments)
        print("$ stack", *arguments, f"\n{done.stdout}{done.stderr}", flush=True)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def deploy(self, name: str, project: dict[str, Any]) -> None:
        file = self.hosts.home / f"{name}.yml"
        file.write_text(json.dumps(project))
        self.stack("deploy", "-c", str(file), *NO_REGISTRY, name)

    def set_availability(self, availability: str, *names: str) -> None:
        for name in names:
            self.stack("node", "update", "--availability", availability, name)

    def node_specs(self) -> dict[str, Any]:
        nodes = json.loads(self.hosts.on_laptop(STACK, "node", "inspect", *self.names).stdout)
        return {node["Description"]["Hostname"]: node["Spec"] for node in nodes}

    def sql(self, statement: str) -> str:
        """Return the result of a statement as soon as the database gives one."""
        command = [*_psql(self.hosts.lab.host(1).address), "-c", statement]
        return wait_for("PostgreSQL", lambda: self.hosts.on_laptop(*command).stdout, pause_s=1)

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Request pages and write rows through HAProxy; none of either may be lost."""
        pages = self.hosts.home / "pages"
        rows = self.hosts.home / "rows"

        def wait_for_progress() -> None:
            sizes = {file: file.stat().st_size for file in (pages, rows)}
            wait_for("pages and rows", lambda: all(f.stat().st_size > sizes[f] for f in sizes))

        with (
            self._balancer(),
            pages.open("w") as page_log,
            rows.open("w") as row_log,
            self._started([sys.executable, "-c", _VISITOR], page_log.fileno()),
            self._started(["sh", "-c", _WRITER, "sh", *_psql("127.0.0.1")], row_log.fileno()),
        ):
            wait_for_progress()
            yield
            wait_for_progress()
        answers = pages.read_text().splitlines()
        acknowledged = set(rows.read_text().split())
        print(f"{len(answers)} requests, {len(acknowledged)} rows")
        assert [answer for answer in answers if answer != "200 hello"] == []
        assert acknowledged - set(self.sql("select id from items").split()) == set()

    def page_through(self, address: str) -> str:
        """Return the page, or curl's error."""
        headers = ("-H", "Host: shop.test", "-H", "X-Forwarded-Proto: https")
        done = self.hosts.on_laptop("curl", "-sS", "-m20", "--noproxy", "*", *headers, address)
        return (done.stdout + done.stderr).strip()

    @contextmanager
    def _balancer(self) -> Iterator[None]:
        addresses = {name: self.hosts.lab.host(name).address for name in self.names}
        web = [f"  server {name} {address}:80" for name, address in addresses.items()]
        db = [
            f"  server {name} {address}:5432 track web/{name} no-check"
            " on-marked-down shutdown-sessions"
            for name, address in addresses.items()
        ]
        config = self.hosts.home / "haproxy.cfg"
        config.write_text(_HAPROXY.format(web="\n".join(web), db="\n".join(db)))
        with self._started([*_program("haproxy", "usr/sbin/haproxy"), "-f", str(config)], None):
            places = [*addresses.values(), "127.0.0.1:8080"]
            wait_for("the site", lambda: all(self.page_through(one) == "hello" for one in places))
            yield

    @contextmanager
    def _started(self, command: list[str], output: int | None) -> Iterator[subprocess.Popen[str]]:
        """Run a command on the laptop, and kill it with its children at the end."""
        with subprocess.Popen(
            self.hosts.argv_on_laptop(*command),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=environment(),
            text=True,
            start_new_session=True,
        ) as process:
            try:
                yield process
            finally:
                os.killpg(process.pid, signal.SIGKILL)


def _psql(address: str) -> list[str]:
    login = f"host={address} user=app password={PASSWORD} connect_timeout=10"
    return [*_program("psql", "usr/lib/postgresql/15/bin/psql"), "-qAt", "-d", login]


def _program(name: str, path: str) -> list[str]:
    unpacked = tool(name)
    libraries = ":".join(map(str, unpacked.glob("usr/lib/*-linux-gnu")))
    return ["env", f"LD_LIBRARY_PATH={libraries}", str(unpacked / path)]
