"""The reverse proxy serves domains over HTTPS, with a real Caddy and a real ACME server."""

import shlex
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from stack.engine_api.proxy import SERVICE, STACK
from tests.support.typed_commands import commands
from tools.lab.cluster import Cluster, wait_for
from tools.lab.host import ROOT
from tools.soak.proxy import ANYWHERE, NAMES, ON_WORKERS, echo, get, load, run_soak, without_h3
from tools.support.browser import NARROW, chromium, opened
from tools.support.dashboard_server import dashboard_address
from tools.workloads.proxy_lab import Authority, import_caddy, set_names

pytestmark = pytest.mark.timeout(900)  # the proxy moves several times

GUIDE = "docs/guide/domains.md"
PAGE = "docs/reference/reverse-proxy.md"


@pytest.fixture(scope="module")
def authority(hosts: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Authority]:
    import_caddy(hosts.lab)
    started = Authority(hosts.lab, tmp_path_factory.mktemp("authority"))
    yield started
    started.stop()
    set_names(hosts.lab, {})


def typed(cluster: Cluster, directory: Path, command: str, *more: str) -> tuple[int, str]:
    """Type a command of the manual on the first host."""
    assert command in commands(GUIDE) + commands(PAGE)
    command = command.replace("ADDRESS", cluster.address(3)).replace("app.example.com", "app.test")
    socket = cluster.lab.host(1).stackd_socket
    script = f"cd {directory}; PATH={ROOT}/.venv/bin:$PATH DOCKER_HOST=unix://{socket} {command} "
    done = cluster.lab.enter(1, "sh", "-c", script + shlex.join(more), check=False)
    return done.returncode, done.stdout + done.stderr


def see_domains_on_the_dashboard(cluster: Cluster) -> None:
    routes = cluster.api("GET", "/stackyard/entry")["Routes"]
    issuer = next(one["Certificate"]["Issuer"] for one in routes if one["Name"] == "app.test")
    views = {
        "": ("a.own.test certificate expires soon", "away.test no certificate yet", issuer),
        "stacks": ("app.test and 1 more",),
        "stacks/shop": ("app.test/api/v1", "mine (your own)", "History"),
        "services/shop_web": ("web.1", "redirect to app.test", issuer),
        "services/shop_web?tab=settings": ("app.test→8080",),
    }
    with (
        dashboard_address(cluster.lab.host(1).stackd_socket) as address,
        chromium() as browser,
        opened(browser, address, size=NARROW) as watched,
    ):
        watched.page.locator("h1").wait_for()
        for path, texts in views.items():
            watched.page.evaluate("path => { location.hash = path }", f"#/{path}")
            for text in texts:
                watched.page.locator("main").filter(has_text=text).wait_for()
            assert watched.clipped() == watched.wrong == [], path


def test_domains_are_served_and_keep_their_certificates_when_the_proxys_node_is_lost(
    cluster: Cluster, authority: Authority, tmp_path: Path
) -> None:
    lab, root, here = cluster.lab, authority.root, cluster.address(1)
    names = dict.fromkeys(
        ("app.test", "www.app.test", "deaf.test", "a.own.test", "shop.test"), here
    )
    set_names(lab, names | {"away.test": here.rpartition(".")[0] + ".200"})
    on_h1 = {"constraints": ["node.role==manager"]}
    services = {
        "web": echo(
            "web", ["App.test", {"name": "www.app.test", "redirect": "app.test"}], placement=on_h1
        ),
        "api": echo(
            "api",
            ["app.test/api/v1", "deaf.test:81", "away.test", "a.own.test", "shop.test"],
            placement=on_h1,
        ),
    }
    assert "proxy is not running" in cluster.deploy("shop", services, "--detach").stderr
    for name in services:  # a deployment that waits would fail for deaf.test
        cluster.wait_running(f"shop_{name}", 1)
    Path(cluster.compose_file({"services": services})).rename(tmp_path / "docker-compose.yml")

    def make_own(name: str) -> None:
        lab.enter(
            1, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "3",
            "-subj", "/CN=mine", "-addext", f"subjectAltName=DNS:{name}",
            "-keyout", f"{tmp_path}/privkey.pem", "-out", f"{tmp_path}/fullchain.pem",
        )  # fmt: skip
        typed(cluster, tmp_path, "cat fullchain.pem privkey.pem > site.pem")

    make_own("*.own.test")
    options = (*authority.options, *ON_WORKERS, "--behind", cluster.address(3))
    code, said = typed(cluster, tmp_path, "stack proxy up --certificate site.pem", *options)
    assert code == 0, said
    deploy = "stack deploy -c docker-compose.yml shop"
    assert (
        "shop_web: https://app.test (port 8080)\n"
        in typed(cluster, tmp_path, deploy, "--detach", "--resolve-image", "never")[1]
    )

    def certified() -> set[str]:
        routes = cluster.api("GET", "/stackyard/entry")["Routes"]
        return {one["Name"] for one in routes if one["Certificate"]}

    def is_trusted_each_time() -> bool:
        """The proxies take turns, and each loads a certificate a moment after it is stored."""
        urls = ["https://app.test/"] * 5 + ["https://www.app.test/"] * 5
        return all("curl: " not in get(cluster, root, url) for url in urls)

    wait_for("certificates, without a visitor", lambda: certified() == names.keys())
    wait_for("the proxies to load them", is_trusted_each_time)
    assert get(cluster, root, "https://APP.test/api/v2").startswith("web /api/v2 ")
    assert get(cluster, root, "https://app.test/api/v1/{env.HOME}", "-g").startswith("api /api/v1/")
    assert get(cluster, root, "http://www.app.test/a?b", "-L").startswith("web /a?b ")
    assert get(cluster, tmp_path / "fullchain.pem", "https://a.own.test/").startswith("api / ")
    assert get(cluster, root, f"http://{here}/").endswith(" 404")
    for name, status in (("app.test.:443", " 200"), (f"x.test{'.' * 9}app.test", " 404")):
        assert get(cluster, root, "https://app.test/", "-H", f"Host: {name}").endswith(status)

    # Only the load balancer, h3, may name the client.
    def through(host: int, *options: str) -> str:
        curl = ("curl", "-s", "--cacert", str(root), "--connect-to", f"::{here}:", *options)
        return lab.enter(host, *curl, check=False).stdout

    decrypted = ("-H", "X-Forwarded-Proto: https", "-H", "X-Forwarded-For: 192.0.2.7")
    assert through(3, *decrypted, "http://app.test/").startswith("web / 192.0.2.7")
    assert through(3, "--haproxy-protocol", "https://app.test/") == f"web / {cluster.address(3)}"
    assert through(2, *decrypted, "http://app.test/") == ""
    assert through(2, *decrypted, "https://app.test/") == f"web / {cluster.address(2)}"

    six = [lab.host(n).address6 for n in (1, 2)]
    over_ipv6 = ("curl", "-sk", "--connect-to", f"::[{six[0]}]:", "https://app.test/")
    assert lab.enter(2, *over_ipv6).stdout == f"web / {six[1]}"

    status = partial(cluster.stack, "status", "shop")
    wait_for("the CA's error", lambda: "away.test has no certificate yet: " in status().stdout)
    assert cluster.metric("stackyard_domain_certificate_failing", "away.test") == [1]
    assert cluster.metric("stackyard_domain_certificate_expiry_timestamp_seconds", "deaf.test")[0]
    assert "https://app.test has a certificate" in status().stdout
    code, said = typed(cluster, tmp_path, "stack proxy")
    assert code == 1
    assert "deaf.test gets no answer" in said
    assert "away.test points to" in said
    assert "away.test has no certificate" in said
    assert "a.own.test needs" in said
    assert "warning: app.test" not in said.lower()
    see_domains_on_the_dashboard(cluster)
    set_names(lab, names | {"away.test": here})

    # The way of the proxy is closed to other tasks.
    vips = cluster.service("shop_api")["Endpoint"]["VirtualIPs"]
    ingress = cluster.api("GET", "/networks/ingress")["Id"]
    (vip,) = (one["Addr"].partition("/")[0] for one in vips if one["NetworkID"] == ingress)
    host = 2
    protected = {"name": "b.own.test", "password": "users"}
    beside = echo("other", protected, placement={"constraints": [f"node.hostname==h{host}"]})
    (tmp_path / "users").write_text("ann:secret")
    secrets = {"users": {"file": str(tmp_path / "users")}}
    project = {"services": {"web": beside | {"secrets": ["users"]}}, "secrets": secrets}
    cluster.stack(
        "deploy", "-c", cluster.compose_file(project), "--resolve-image", "never", "other"
    )
    for replica in (1, 2):
        cluster.stack("exec", f"{SERVICE}.{replica}", "ls", "/run/entry/passwords/b.own.test")
    ask = ("wget", "-qO-", f"http://{vip}:8080/")
    assert "api / " in cluster.stack("exec", f"{SERVICE}.1", *ask).stdout
    assert cluster.stack("exec", "other_web", "timeout", "3", *ask, code=None).stdout == ""
    cluster.stack("rm", "--yes", "other")

    key = cluster.stack("exec", f"{SERVICE}.1", "cat", "/run/entry/keys/app.test")
    line = key.stdout.partition("PRIVATE KEY")[2].splitlines()[2]
    disks = [str(one.engine_socket.parent) for one in lab.hosts()]
    found = lab.enter(
        1, "grep", "-rlF", "-D", "skip", "--exclude-dir=usr", "-e", line, *disks, check=False
    )
    assert found.stdout == ""

    def served() -> str:
        return get(cluster, root, "https://app.test/", "-m", "3", "-w", "%{certs}")

    wait_for("a try without the pause", lambda: "away.test" in certified())
    former = served()
    code, said = typed(cluster, tmp_path, "stack proxy renew app.example.com")
    assert (code, served() != former) == (0, True), said
    assert (
        '"error":"connection_refused"' in typed(cluster, tmp_path, "stack logs stackyard-entry")[1]
    )
    containers = cluster.container_ids(SERVICE)
    assert typed(cluster, tmp_path, "stack proxy up", "--resolve-image", "never")[0] == 0
    assert cluster.container_ids(SERVICE) == containers, "the options are kept"
    before, asked = served().partition("Subject:")[2], authority.counts()
    assert "BEGIN CERTIFICATE" in before
    assert 1 <= asked["failed checks"] <= 3, "those of away.test, at minutes 0, 1 and 6"
    assert asked["certificates"] == 6
    [survivor] = (one for one in cluster.containers(SERVICE) if one.host != host)
    with load(cluster, root, 0, 0.25):
        lab.poweroff(host)
        wait_for("the node to be down", lambda: cluster.node(host)["Status"]["State"] == "down")
        wait_for("ten answers in a row", lambda: all(before in served() for _ in range(10)))
    assert served().startswith("web / ")
    assert [one.id for one in cluster.containers(SERVICE)] == [survivor.id]
    assert authority.counts() == asked
    cluster.stack("proxy", "down", "--yes")
    assert "proxy is not running" in cluster.stack("proxy", code=1).stderr
    assert typed(cluster, tmp_path, "stack proxy up", *authority.options)[0] == 0
    wait_for("the new proxy", lambda: served().startswith("web / "), pause_s=1)
    assert served().partition("Subject:")[2] == before
    assert authority.counts()["accounts"] == 1
    assert STACK in cluster.stack("ls").stdout
    make_own("*.app.test")  # for www.app.test, which has a certificate of the authority
    options = (*authority.options[:4], "--certificate", "site.pem")
    assert typed(cluster, tmp_path, "stack proxy up --ca local", *options)[0] == 0
    routes = cluster.api("GET", "/stackyard/entry")["Routes"]
    assert [one["Certificate"]["IsOwn"] for one in routes if one["Redirect"]] == [True]
    assert get(cluster, root, "https://app.test/", "--insecure").startswith("web / ")
    (token,) = (one for one in commands(PAGE) if one.startswith("stack token"))
    assert typed(cluster, tmp_path, token)[0] == 0
    cluster.stack("token", "rm", "ci")


def test_no_request_is_lost_during_updates_scaling_a_drain_and_a_move_of_the_proxy(
    cluster: Cluster, authority: Authority, tmp_path: Path
) -> None:
    set_names(cluster.lab, dict.fromkeys(NAMES, cluster.address(1)))
    with cluster.long_heartbeats():
        up = "stack proxy up --behind ADDRESS"
        with without_h3(cluster):
            assert typed(cluster, tmp_path, up, *authority.options, *ANYWHERE)[0] == 0
        counts = run_soak(cluster, authority, 1, 10, print, response_s=0.25)
    assert counts["answered"] > 100
    assert not [what for what in counts if what.startswith("lost")], counts
