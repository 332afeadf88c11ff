"""A shop on a real Docker Swarm of three managers, on hosts with systemd and sshd.

It has PostgreSQL on h1, and two web replicas with a secret, a config and an image that is in no
registry. The lab's kernel may lack IPVS, so the services use `dnsrr` and a port in host mode.
"""

import json
import shlex
from pathlib import Path

from stack.deploy.secrets.swarm_secrets import READER_IMAGE
from tests.e2e.hosts.rebooted_site import STACK
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT, run
from tools.lab.ssh_hosts import SshHosts
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.real_databases import ACCOUNT, PGDATA, POSTGRES_IMAGE, PSQL, TABLE

NAMES = ("h1", "h2", "h3")
PAGE = "built config secret"
PORT = 8080
LIMIT_S = 180
_DOCKERFILE = f"FROM {SMALL}\nCOPY built /built\n"
_SERVE = (
    "cat /built /greeting /run/secrets/word >/tmp/index.html; exec busybox httpd -f -p 80 -h /tmp"
)
_STACK_FILE = {
    "version": "3.8",
    "services": {
        "web": {
            "image": "shop-web:1",
            "command": ["sh", "-c", _SERVE],
            "init": True,
            "secrets": ["word"],
            "configs": ["greeting"],
            "ports": [{"target": 80, "published": PORT, "mode": "host"}],
            "deploy": {"replicas": 2, "endpoint_mode": "dnsrr"},
        },
        "db": {
            "image": POSTGRES_IMAGE,
            "environment": ACCOUNT,
            "volumes": [f"data:{PGDATA}"],
            "deploy": {
                "endpoint_mode": "dnsrr",
                "placement": {"constraints": ["node.hostname == h1"]},
            },
        },
    },
    "secrets": {"word": {"file": "word"}},
    "configs": {"greeting": {"file": "greeting"}},
    "volumes": {"data": {}},
}


class SwarmShop:
    """The hosts, and the user at the laptop."""

    def __init__(self, hosts: SshHosts) -> None:
        self.hosts = hosts
        self.directory = hosts.home / "work"

    def open(self, release: str) -> None:
        """Start the hosts with an engine of a release, form the Swarm, and deploy the shop to it."""
        run(str(ROOT / "scripts/build-test-image"), "guestbook")
        self.hosts.up(len(NAMES))
        self.directory.mkdir()
        with (self.hosts.home / ".ssh/config").open("a") as config:
            config.write("Host *\n  StrictHostKeyChecking accept-new\n  LogLevel ERROR\n")
        for name in NAMES:
            self._set_up(name, release)
        first = self.hosts.lab.host("h1").address
        self.hosts.run("h1", f"docker swarm init --advertise-addr {first}")
        token = self.hosts.run("h1", "docker swarm join-token -q manager").strip()
        for name in NAMES[1:]:
            self.hosts.run(name, f"docker swarm join --token {token} {first}:2377")
        self.hosts.run(
            "h1", "docker stack deploy -c /root/shop/stack.yml --resolve-image never shop"
        )
        self.query("h1", f"{TABLE} select 1")

    def type(self, script: str) -> str:
        """Run lines on the laptop until one fails, and return all that they have printed."""
        prelude = f"PATH=$PATH:{Path(STACK).parent}; cd {self.directory}; exec 2>&1; set -x"
        done = self.hosts.on_laptop("sh", "-ec", f"{prelude}\n{script}")
        print(done.stdout, flush=True)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def containers(self, name: str, service: str) -> list[str]:
        return self.hosts.run(name, f"docker ps -q --filter name=shop_{service}").split()

    def query(self, name: str, statement: str) -> str:
        """Return the result of a statement as soon as the database on a host gives one."""
        psql = shlex.quote(f"{PSQL} -c {shlex.quote(statement)}")
        script = f"docker exec $(docker ps -q --filter name=shop_db) sh -c {psql}"
        return wait_for(
            "PostgreSQL",
            lambda: self.hosts.run(name, script, check=False),
            limit_s=LIMIT_S,
            pause_s=1,
        )

    def add_rows(self, name: str) -> set[str]:
        insert = "insert into items select from generate_series(1, 100) returning id"
        return set(self.query(name, insert).split())

    def rows(self, name: str) -> set[str]:
        return set(self.query(name, "select id from items").split())

    def page(self, name: str) -> str:
        """Return what a visitor gets from a host, "" after a failure."""
        url = f"http://{self.hosts.lab.host(name).address}:{PORT}/"
        return self.hosts.on_laptop("curl", "-sm3", "--noproxy", "*", url).stdout

    def reaches_database(self, name: str) -> bool:
        """Whether a web container on a host connects to the database by its name."""
        container = self.containers(name, "web")[0]
        connect = f"docker exec {container} busybox nc -w 3 db 5432 -e true && echo yes"
        return "yes" in self.hosts.run(name, connect, check=False)

    def _set_up(self, name: str, release: str) -> None:
        """Give a host what a registry would have, and build the web image there."""
        self.hosts.start_engine(name, release)
        self.hosts.run(name, f"docker load -qi {ROOT}/.lab/images/guestbook.tar")
        self.hosts.path_in(name, "/root/small.tar").write_bytes(busybox_archive())
        self.hosts.run(name, f"docker import /root/small.tar {SMALL}")
        self.hosts.run(name, f"docker tag {SMALL} {READER_IMAGE}")
        project = self.hosts.path_in(name, "/root/shop")
        project.mkdir()
        (project / "Dockerfile").write_text(_DOCKERFILE)
        (project / "built").write_text("built ")
        (project / "greeting").write_text("config ")
        (project / "word").write_text("secret")
        (project / "stack.yml").write_text(json.dumps(_STACK_FILE))
        self.hosts.run(name, "DOCKER_BUILDKIT=0 docker build -q -t shop-web:1 /root/shop")
