"""A colleague uses the dashboard behind nginx, with the manual's certificates and configuration.

The one host also has what the dashboard's buttons reach outside a cluster: a registry and a bucket.
"""

import asyncio
import contextlib
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.e2e.managers.dashboard_shop import View
from tests.support.restic_keys import create_repository
from tests.unit.cluster.api.documented_certificates import make_as_documented
from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, lean, wait_for
from tools.lab.host import ROOT, environment
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.support.browser import chromium, opened
from tools.support.small_image import SMALL, import_small
from tools.workloads.registry import Registry

HOST = 1
NGINX_PORT = 8443
BUCKET_PORT = 9000
UPLOAD_MS = 180_000  # restic first creates a repository, whose keys are slow on purpose
SECRETS = {
    "STACK_BACKUP_PASSPHRASE": "kept-outside-the-cluster",
    "AWS_ACCESS_KEY_ID": "the-id-of-the-key",
    "AWS_SECRET_ACCESS_KEY": "the-secret-of-the-key",
}
NGINX = """
daemon off;
master_process off;
pid {directory}/nginx.pid;
events {{}}
http {{
    access_log off;
    {temporary_paths}
    server {{
        listen {port} ssl;
        ssl_certificate {directory}/server-cert.pem;
        ssl_certificate_key {directory}/server-key.pem;
        {location}
    }}
}}
"""


@dataclass
class Site:
    """A cluster with the service `shop_db`, whose image is `tag`, and its dashboard."""

    cluster: Cluster
    tag: str
    view: View

    def release(self) -> str:
        """Return the label that `push` has given the image of the running container."""
        [container] = self.cluster.wait_running("shop_db", 1)
        return self.cluster.inspect(container)["Config"]["Labels"]["release"]

    def show_service(self, tab: str) -> None:
        self.view.go(f"services/{self.cluster.service('shop_db')['ID']}?tab={tab}", "1 of 1")


def push(cluster: Cluster, tag: str, release: str) -> None:
    """Let a tag of the registry name another image, which the engine does not have."""
    container = cluster.docker("create", SMALL).stdout.strip()
    cluster.docker("commit", "--change", f"LABEL release={release}", container, tag)
    cluster.docker("rm", container)
    cluster.docker("push", "--quiet", tag)
    cluster.docker("rmi", tag)


@contextlib.contextmanager
def one_manager(directory: Path) -> Iterator[Cluster]:
    """A cluster of one node, which takes tokens over TCP and has restic."""
    with Lab("behind", subnet="10.76.93.0/24") as lab:
        lab.down()
        lab.up(1, images=())
        address = str(lab.host(HOST).address)
        asyncio.run(make_as_documented(directory, address))
        lab.start_netd(HOST)
        lab.start_stackd(
            HOST,
            *("--host", f"tcp://{address}:2376", "--accept-tokens"),
            *("--tlscacert", f"{directory}/ca.pem", "--tlscert", f"{directory}/server-cert.pem"),
            *("--tlskey", f"{directory}/server-key.pem"),
            variables={"PATH": f"{environment()['PATH']}:{tool('restic')}/usr/bin"},
        )
        lab.init_cluster(HOST)
        yield Cluster(lab, directory, (HOST,))


@contextlib.contextmanager
def serving(cluster: Cluster, port: int, *command: str) -> Iterator[None]:
    """Run a server in the host's network, with a file of hosts that names the manager."""
    hosts = Path(cluster.docker_config) / "hosts"
    hosts.write_text(f"{cluster.address(HOST)} manager-1\n")
    network = f"--net=/run/netns/{cluster.lab.host(HOST).label}"
    named = ("sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts))
    connect = f"import socket; socket.create_connection(('127.0.0.1', {port})).close()"
    with subprocess.Popen(["nsenter", network, "unshare", "--mount", *named, *command]) as server:
        try:
            wait_for(f"port {port}", lambda: cluster.lab.enter(HOST, "python3", "-c", connect))
            yield
        finally:
            server.kill()


def nginx(directory: Path) -> list[str]:
    page = (ROOT / "docs/reference/dashboard.md").read_text()
    location = page.partition("```nginx\n")[2].partition("```")[0]
    location = re.sub(r"(?<=https://)[^:]+", "manager-1", location)
    location = location.replace("/etc/nginx/stackyard-ca.pem", f"{directory}/ca.pem")
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{kind}_temp_path {directory}/{kind};" for kind in kinds)
    file = directory / "nginx.conf"
    file.write_text(
        NGINX.format(directory=directory, temporary_paths=paths, port=NGINX_PORT, location=location)
    )
    return [f"{tool('nginx')}/usr/sbin/nginx", "-e", "stderr", "-c", str(file)]


def bucket(directory: Path) -> list[str]:
    create_repository(directory / "s3/bucket/shop/cluster", SECRETS["STACK_BACKUP_PASSPHRASE"])
    keys = f"{SECRETS['AWS_ACCESS_KEY_ID']},{SECRETS['AWS_SECRET_ACCESS_KEY']}"
    options = (f"--addr=:{BUCKET_PORT}", f"--auth-key={keys}", "--config=/dev/null")
    return [f"{tool('rclone')}/bin/rclone", "serve", "s3", *options, f"{directory}/s3"]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    directory = tmp_path_factory.mktemp("behind")
    with contextlib.ExitStack() as running:
        cluster = running.enter_context(one_manager(directory))
        running.enter_context(serving(cluster, NGINX_PORT, *nginx(directory)))
        running.enter_context(serving(cluster, BUCKET_PORT, *bucket(directory)))
        registry = Registry(cluster.lab, HOST, directory, is_public=True)
        running.callback(registry.stop)
        registry.start()
        tag = f"{registry.address}/team/db:1"
        import_small(cluster.lab, HOST)
        push(cluster, tag, "old")
        db = {**lean(update_config={"monitor": "1s"}), "image": tag, "volumes": ["data:/data"]}
        file = cluster.compose_file({"services": {"db": db}, "volumes": {"data": {}}})
        cluster.stack("deploy", "--stable", "0", "-c", file, "shop")
        token = cluster.stack("team", "add", "alice").stdout.strip()
        client = running.enter_context(ClientHost(cluster.lab).plugged_in())
        browser = running.enter_context(chromium(client.argv()))
        url = f"https://{cluster.address(HOST)}:{NGINX_PORT}/ui/"
        watched = running.enter_context(opened(browser, url))
        watched.page.get_by_label("Token").fill(token)
        watched.page.keyboard.press("Enter")
        watched.page.get_by_text("alice").first.wait_for()
        yield Site(cluster, tag, View(watched))


def test_a_line_of_a_log_passes_the_proxy_at_once(site: Site) -> None:
    site.show_service("logs")
    site.cluster.stack("exec", "shop_db", "sh", "-c", "echo first-line > /proc/1/fd/1")
    site.view.see("first-line")
    site.cluster.stack("exec", "shop_db", "sh", "-c", "echo second-line > /proc/1/fd/1")
    site.view.see("second-line")


def test_redeploy_gets_a_tag_that_has_moved_in_a_registry(site: Site) -> None:
    assert site.release() == "old"
    push(site.cluster, site.tag, "new")
    site.show_service("tasks")
    site.view.act("Redeploy", said="gets its newest image")
    wait_for("the new image", lambda: site.release() == "new")
    site.view.act("Redeploy", said="has the newest image already")


def test_a_button_backs_a_volume_up_to_a_bucket(site: Site) -> None:
    cluster = site.cluster
    url = f"s3:http://{cluster.address(HOST)}:{BUCKET_PORT}/bucket/shop"
    cluster.stack("backup", "offsite", "set", url, env=SECRETS)
    cluster.stack("exec", "shop_db", "sh", "-c", "echo row > /data/file")
    site.view.go("volumes", "shop_data")
    question = site.view.ask("Back up shop_data")
    question.get_by_label("Where").select_option("off-site")
    question.locator("button[type=submit]").click()
    page = site.view.watched.page
    page.get_by_role("button", name="Close the result for shop_data").wait_for(timeout=UPLOAD_MS)
    assert "Backed up" in page.locator(".job-head").inner_text()

    newest = cluster.rows("backup", "offsite", "snapshots", "shop_data")[0]
    cluster.stack("backup", "restore", "shop_data", "--id", newest["ID"], "--to-volume", "rescue")
    mounted = ("run", "--rm", "--network=none", "--volume=rescue:/data", SMALL)
    assert cluster.lab.enter(HOST, "docker", *mounted, "cat", "/data/file").stdout == "row\n"
