"""What a real Caddy does with wildcards, prefixes, public paths and failed requests."""

import json
import socket

from cluster.features.proxy import storage
from tests.integration.proxy_site import CERTIFICATE, HERE, Site, received, site
from tests.unit.cluster.features.proxy.proxied_projects import own_certificate
from tests.unit.cluster.rules.shop_project import shop
from tools.lab.cluster import wait_for
from tools.support.free_port import free_port

__all__ = ["shop", "site"]


async def test_a_prefix_is_stripped_and_named_in_a_header(site: Site) -> None:
    await site.up("--ca", "local")
    port = await site.backend()
    paths = ("/a", "/b/v1", "/c/d/e")
    stripped = [{"name": f"a.test:{port}{path}", "strip_prefix": True} for path in paths]
    await site.deploy([f"a.test:{port}", f"a.test:{port}/a/kept", *stripped])
    expected = {
        "/a": ("/", "/a"),
        "/a?q=/a": ("/?q=/a", "/a"),
        "/a/a/x%2Fy%20z/?q": ("/a/x%2Fy%20z/?q", "/a"),
        "/b/v1/x": ("/x", "/b/v1"),
        "/a/http://b/c%2F?q=//": ("/http://b/c%2F?q=//", "/a"),
        "/a//x/./y/../z": ("//x/./y/../z", "/a"),
        "/b/v1/b/v1//x": ("/b/v1//x", "/b/v1"),
        "/c/d/e/f//x": ("/f//x", "/c/d/e"),
        "//b/x/../%761/y": ("/y", "/b/v1"),
        "/a/kept/x": ("/a/kept/x", None),
        "/ab": ("/ab", None),
    }
    for path, wanted in expected.items():
        options = ("--path-as-is", "-HX-Forwarded-Prefix: /claimed")
        got = received(await site.get(f"https://a.test{path}", *options))
        assert (got["path"], got.get("x-forwarded-prefix")) == wanted


async def test_a_public_path_takes_preflights_and_bearer_tokens_and_opens_no_other(
    site: Site,
) -> None:
    await site.up("--ca", "local")
    port = await site.backend()
    public = {"name": f"a.test:{port}/api", "public": True}
    both = {"name": f"a.test:{port}/hook", "public": True, "strip_prefix": True}
    protected = [{"name": f"a.test:{port}", "password": "users"}, f"a.test:{port}/api/admin"]
    await site.deploy([*protected, public, both], users="ann:secret")
    assert received(await site.get("https://a.test/api/x", "-XOPTIONS", "-HOrigin: https://b.test"))
    got = received(await site.get("https://a.test/api", "-HAuthorization: Bearer a/b"))
    assert got["authorization"] == "Bearer a/b"
    assert "stackyard-login" not in got
    assert "authorization" not in received(await site.get("https://a.test/api", "-uann:secret"))
    assert received(await site.get("https://a.test/hook/x"))["path"] == "/x"
    assert received(await site.get("https://a.test/api/.well-known/a%20b?next=%2F..%2F;"))
    others = ("", "apis", "api/admin", "api/../x", "x/../api", "x/%2e%2e/api", "api/..;/x", "/api")
    encoded = ("api/%252e%252e/x", "api/..%5cx", "api%2Fx", "api%2fx/edit", "api/.%09./x")
    for path in (*others, *encoded, "./api", "%2e/api", "api/admin;x", "api/;/admin"):
        assert "HTTP/2 401" in await site.get(f"https://a.test/{path}", "--path-as-is"), path
    tunnel = ("--http1.1", "-HConnection: Upgrade", "-HUpgrade: H2C")
    assert "upgrade" not in received(await site.get("https://a.test/api", *tunnel))
    claimed = ("-HStackyard-Login: Basic YW5uOnNlY3JldA==", "-XOPTIONS")
    assert "HTTP/2 401" in await site.get("https://a.test/", *claimed)


async def test_a_wildcard_serves_each_name_with_one_more_label(site: Site) -> None:
    own_certificate("site.pem", "*.a.test")
    await site.up("--ca", "local", "--certificate", "site.pem")
    port = await site.backend()
    wildcard = {"name": f"*.a.test:{port}", "password": "users"}
    await site.deploy([wildcard, {"name": "www.a.test", "redirect": "b.test"}], users="ann:secret")
    assert not site.findings()
    assert not storage.key_pairs(site.shop.state), "nothing is ordered"
    assert "*.a.test" in await site.get("https://x.a.test/", *CERTIFICATE)
    assert "HTTP/2 401" in await site.get("https://x.a.test/")
    assert received(await site.get("https://X.a.test/", "-uann:secret"))["host"] == "X.a.test"
    assert "https://x.a.test/p" in await site.get("http://x.a.test/p")
    assert "https://b.test/" in await site.get("https://www.a.test/")
    for host in ("a.test", "y.x.a.test", "_.a.test", "*.a.test"):
        assert " 404" in await site.get("https://x.a.test/", f"-HHost: {host}", "-uann:secret")


async def test_a_balancer_without_a_server_name_is_served(site: Site) -> None:
    await site.up("--ca", "local")
    await site.deploy(f"a.test:{await site.backend()}")
    assert received(await site.get(f"https://{HERE}/", "-HHost: a.test"))["host"] == "a.test"
    assert "placeholder" in await site.get(f"https://{HERE}/", *CERTIFICATE)
    assert "alert" in await site.get("https://unknown.test/")


async def test_a_failed_request_is_logged_without_what_may_be_secret(site, monkeypatch) -> None:
    monkeypatch.setattr("stack.features.proxy.forwarding.WAIT_S", 1)
    await site.up("--ca", "local")
    closed = free_port()
    with socket.create_server((HERE, 0)) as silent:
        routes = [f"a.test:{await site.backend()}", f"a.test:{closed}/api"]
        await site.deploy([*routes, f"a.test:{silent.getsockname()[1]}/slow"])
        headers = ("-HAuthorization: Bearer hush", "-HX-Api-Key: hush", "-HReferer: hush")
        assert received(await site.get("https://a.test/", *headers))
        assert "timed out" in await site.get("https://a.test/slow/hush", "-m1", *headers)
        assert " 502" in await site.get("https://a.test/api/hush?key=hush", "-XPOST", *headers)
    log = site.top / "caddy.log"
    wait_for("the log's line", lambda: "connection_refused" in log.read_text())
    assert "hush" not in log.read_text()
    [entry] = (json.loads(line) for line in log.read_text().splitlines() if '"status"' in line)
    assert (entry["status"], entry["error"]) == (502, "connection_refused")
    assert (entry["request"]["host"], entry["request"]["method"]) == ("a.test", "POST")
    assert f"/,api={HERE}:{closed}" in entry["route"]
