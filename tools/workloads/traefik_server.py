"""A `compose_server` with WordPress, a static site and Traefik, in three projects on one network.

Traefik gets its certificates from Pebble, which runs on the laptop and which the servers trust.
An author publishes posts with uploads, and remembers those that WordPress has acknowledged.
"""

import contextlib
import io
import itertools
import subprocess
import tarfile
import threading
import time
import xmlrpc.client
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode, urlsplit
from xml.parsers.expat import ExpatError

from stack.features.proxy.rules import IMAGE as CADDY
from tools.lab.cluster import wait_for
from tools.lab.host import environment
from tools.lab.programs import tool
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.compose_server import ComposeProject, Servers
from tools.workloads.proxy_lab import caddy_archive, pebble_command

BLOG = "blog.example.test"
SITE = "www.example.test"
PAGE = "A static page"
_ACME_PORT = 9443
_PASSWORD = "only-for-tests"
_POST_PAUSE_S = 4.0

_EXTERNAL = "networks: {proxy: {external: true}}\n"
_TRAEFIK = """
services:
  traefik:
    image: traefik:v3
    restart: always
    command:
      - traefik
      - --global.checknewversion=false
      - --providers.docker.exposedbydefault=false
      - --entrypoints.web.address=:80
      - --entrypoints.web.http.redirections.entrypoint.to=websecure
      - --entrypoints.websecure.address=:443
      - --certificatesresolvers.le.acme.email=admin@example.test
      - --certificatesresolvers.le.acme.caserver=${CA}
      - --certificatesresolvers.le.acme.storage=/letsencrypt/acme.json
      - --certificatesresolvers.le.acme.httpchallenge.entrypoint=web
    environment: {LEGO_CA_CERTIFICATES: /ca.crt}
    ports: ["80:80", "443:443"]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - ./letsencrypt:/letsencrypt
      - ./ca.crt:/ca.crt:ro
    networks: [proxy]
"""
_BLOG = f"""
services:
  db:
    image: stackyard/mariadb:1
    restart: always
    environment: {{MARIADB_ROOT_PASSWORD: {_PASSWORD}, MARIADB_DATABASE: wordpress}}
    volumes: [db_data:/var/lib/mysql]
  wordpress:
    image: stackyard/wordpress:1
    restart: always
    depends_on: [db]
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: root
      WORDPRESS_DB_PASSWORD: {_PASSWORD}
    volumes: [./wp-content:/var/www/html/wp-content]
    networks: [default, proxy]
    labels:
      - traefik.enable=true
      - traefik.docker.network=proxy
      - traefik.http.routers.blog.rule=Host(`{BLOG}`)
      - traefik.http.routers.blog.entrypoints=websecure
      - traefik.http.routers.blog.tls.certresolver=le
volumes: {{db_data: {{}}}}
"""
_SITE = f"""
services:
  web:
    image: {SMALL}
    init: true
    restart: always
    command: busybox httpd -f -p 8080 -h /html
    volumes: [./html:/html]
    networks: [proxy]
    labels:
      - traefik.enable=true
      - traefik.http.routers.site.rule=Host(`{SITE}`)
      - traefik.http.routers.site.tls.certresolver=le
      - traefik.http.services.site.loadbalancer.server.port=8080
"""


class TraefikServer:
    """The three projects, and a visitor who checks certificates."""

    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.projects = [ComposeProject(servers, name) for name in ("blog", "site", "traefik")]
        self._directory = servers.hosts.home / "pebble"
        self._address = servers.hosts.laptop.address

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Start the certificate authority, and have Compose start the projects."""
        hosts = self.servers.hosts
        self._directory.mkdir()
        (self._directory / "hosts").write_text(f"{self.servers.addresses[0]} {BLOG} {SITE}\n")
        ports = (_ACME_PORT, _ACME_PORT + 1, 80, 443)
        pebble = pebble_command(self._directory, self._address, ports, 90 * 86_400)
        with_names = ("sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"')
        command = hosts.argv_on_laptop(*with_names, str(self._directory / "hosts"), *pebble)
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=environment()) as authority:
            try:
                self._prepare_servers()
                self._start_projects()
                yield
            finally:
                authority.kill()

    def get(self, domain: str, path: str = "/", body: str = "", *, host: int = 1) -> str:
        """Return a page over HTTPS, or nothing; with a `body` it is the answer to a POST."""
        address = self.servers.addresses[host - 1]
        options = [
            "--cacert",
            f"{self._directory}/root.crt",
            "--resolve",
            f"{domain}:443:{address}",
        ]
        if body:
            options += ["--data-raw", body]
        return self._curl(*options, f"https://{domain}{path}")

    def _curl(self, *arguments: str) -> str:
        curl = ("curl", "-sfm60", "--connect-timeout", "1", "--noproxy", "*")
        done = self.servers.hosts.on_laptop(*curl, *arguments)
        return "" if done.returncode else done.stdout

    def _prepare_servers(self) -> None:
        """Give the servers what the internet would: the names, trust in the CA, and Caddy."""
        servers = self.servers
        own = self._directory / "server.crt"
        url = f"https://{self._address}:{_ACME_PORT + 1}/roots/0"
        root = wait_for("Pebble", lambda: self._curl("--cacert", str(own), url))
        (self._directory / "root.crt").write_text(root)
        caddy = caddy_archive()
        for host in servers.indexes:
            trusted = "/usr/local/share/ca-certificates/pebble.crt"
            servers.run(f"echo '{own.read_text()}' >{trusted}; update-ca-certificates", host)
            servers.run(f"echo '{servers.addresses[0]} {BLOG} {SITE}' >>/etc/hosts", host)
            servers.hosts.path_in(host, "/root/caddy.tar").write_bytes(caddy)
            servers.run(f"docker import /root/caddy.tar {CADDY}", host)

    def _start_projects(self) -> None:
        servers = self.servers
        archive = io.BytesIO(busybox_archive())
        with tarfile.open(fileobj=archive, mode="a") as tar:
            tar.add(tool("traefik") / "bin/traefik", "bin/traefik")
        servers.import_image("traefik:v3", archive.getvalue(), ["traefik"])
        servers.import_image(SMALL, busybox_archive(), ["sh"])
        servers.load_images("wordpress")
        servers.run("docker network create proxy")
        blog, site, traefik = self.projects
        blog.write({"compose.yaml": _BLOG + _EXTERNAL})
        site.write({"docker-compose.yml": _SITE + _EXTERNAL, "html/index.html": PAGE})
        traefik.write({"compose.yaml": _TRAEFIK + _EXTERNAL})
        traefik.write({".env": f"CA=https://{self._address}:{_ACME_PORT}/dir\n"})
        traefik.write({"ca.crt": (self._directory / "server.crt").read_text()})
        for project in self.projects:
            project.run("docker compose up -d")
        form = {"weblog_title": "Blog", "user_name": "admin", "admin_email": "admin@example.test"}
        form |= {"admin_password": _PASSWORD, "admin_password2": _PASSWORD, "pw_weak": "1"}
        installer = "/wp-admin/install.php?step=2"
        wait_for(
            "WordPress", lambda: self.get(BLOG, installer, urlencode(form)), limit_s=300, pause_s=2
        )


class Author:
    """Uses the blog through the server `host`."""

    def __init__(self, server: TraefikServer) -> None:
        self.acknowledged: dict[str, float] = {}  # the monotonic time of each post, by its title
        self.host = 1
        self._server = server
        self._numbers = itertools.count()

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        """Publish posts as long as the context lasts."""
        has_ended = threading.Event()

        def write() -> None:
            while not has_ended.wait(_POST_PAUSE_S):
                self.publish()

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()

    def publish(self) -> bool:
        """Upload a file, publish a post with its address, and return whether both have worked."""
        title = f"post-{next(self._numbers)}"
        file = {"name": f"{title}.txt", "type": "text/plain", "bits": title.encode()}
        upload = self._call("uploadFile", file)
        if upload is None:
            return False
        post = {"post_title": title, "post_content": upload["url"], "post_status": "publish"}
        if self._call("newPost", post) is not None:
            self.acknowledged[title] = time.monotonic()
        return title in self.acknowledged

    def check(self, before_s: float = float("inf")) -> int:
        """Assert that both sites work, and have what was acknowledged before a monotonic time.

        Returns the number of those posts.
        """
        wait_for("a new post", self.publish, limit_s=400, pause_s=2)
        wait_for("the static site", lambda: self._server.get(SITE, host=self.host) == PAGE)
        promised = [title for title, at_s in self.acknowledged.copy().items() if at_s < before_s]
        posts = self._call("getPosts", {"number": 10_000}, ["post_title", "post_content"])
        uploads = {post["post_title"]: urlsplit(post["post_content"]).path for post in posts}
        for title in promised:
            assert title in uploads, f"{title} is missing"
            assert self._server.get(BLOG, uploads[title], host=self.host) == title
        return len(promised)

    def _call(self, method: str, *values: Any) -> Any:
        body = xmlrpc.client.dumps((0, "admin", _PASSWORD, *values), f"wp.{method}")
        answer = self._server.get(BLOG, "/xmlrpc.php", body, host=self.host)
        with contextlib.suppress(ExpatError, xmlrpc.client.Error):
            return xmlrpc.client.loads(answer)[0][0]
        return None
