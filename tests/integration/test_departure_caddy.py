"""The real Caddy serves the domains of stacks that have left, with the Caddyfiles that they get."""

import asyncio
import json
import ssl
from pathlib import Path

from stack.engine_api import proxy
from stack.features.migrate.departure import caddy_secrets, domains
from stack.features.migrate.departure.compose_file import Chosen, project_of
from stack.features.migrate.departure.plan import make_plans
from stack.features.migrate.departure.report import what_ends
from stack.features.proxy.rules import ProxyOptions
from tests.integration.proxy_site import BALANCER, CERTIFICATE, HERE, Site, received, site
from tests.unit.cluster.features.proxy.proxied_projects import own_certificate
from tests.unit.cluster.rules.shop_project import shop
from tests.unit.stack.migrate.departing import facts_of
from tools.lab.host import run
from tools.lab.programs import tool
from tools.support.free_port import free_port

__all__ = ["shop", "site"]

LOCAL = ProxyOptions(ca="local")


def caddy() -> str:
    return str(tool("caddy") / "bin/caddy")


def write(site: Site, stacks, options=LOCAL, users="", of_proxy=None, **others) -> Path:
    """Write the Caddyfiles for the `http` of each stack, with this machine's paths and addresses."""
    texts = {}
    for stack, http in stacks.items():
        web = {"image": "i", "secrets": ["users"], "x-stack": {"http": http}}
        texts[stack] = json.dumps(
            {"services": {"web": web}, "secrets": {"users": {"external": True}}}
        )
    facts = facts_of(texts, proxy_options=options, **others)
    for service in facts.services:
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["SecretID"] = "users"
    plans = make_plans(facts, stacks, str(site.top))
    for plan in plans:
        directory = Path(plan.directory)
        for place, text in {"secrets/web/users": users, **(of_proxy or {})}.items():
            (directory / place).parent.mkdir(parents=True, exist_ok=True)
            (directory / place).write_text(text)
        caddy_secrets.split_account(plan)
        logins = caddy_secrets.hashed_logins(plan, [caddy()])
        text = project_of(plan, Chosen(logins=logins)).files[domains.CADDYFILE]
        text = text.replace(f"{plan.stack}_web:", f"{HERE}:")
        secrets = directory / domains.secrets_place(plan)
        text = text.replace(domains.secrets_target(plan), str(secrets))
        text = text.replace(domains.GUESTS, f"{site.top}/guests")
        here = (
            f"admin off\n\tdefault_bind {HERE}\n\thttp_port {site.http}\n\thttps_port {site.https}"
        )
        text = text.replace("\n{\n", f"\n{{\n\t{here}\n")
        file = site.top / ("" if domains.is_front(plan) else f"guests/{plan.stack}") / "Caddyfile"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        print(text, *what_ends(plan), sep="\n")
    return site.top / "Caddyfile"


async def serve(site: Site, file: Path, *names: str) -> None:
    """Start Caddy, and wait until it has certificates for some domains."""
    homes = (f"XDG_DATA_HOME={site.top}", f"XDG_CONFIG_HOME={site.top}")
    site.start("caddy", site.https, "env", *homes, caddy(), "run", "--config", str(file))
    async with asyncio.timeout(120):
        for name in names:
            while not (await site.get(f"https://{name}/")).startswith("HTTP"):
                await asyncio.sleep(0.1)


async def test_paths_redirects_wildcards_and_protocols_lead_where_they_did(site: Site) -> None:
    own_certificate("backend.pem", "backend")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("backend.pem")
    port = await site.backend()
    grpc = free_port()
    Path("h2c").write_text(
        f"{{\nadmin off\npersist_config off\nservers {{\nprotocols h1 h2c\n}}\n}}\n"
        f":{grpc} {{\nbind {HERE}\nrespond {{http.request.proto}}\n}}\n"
    )
    home = f"XDG_DATA_HOME={site.top}/h2c"
    site.start("h2c", grpc, "env", home, caddy(), "run", "--adapter=caddyfile", "--config=h2c")
    shop_routes = [
        f"shop.test:{port}",
        {"name": f"shop.test:{port}/api", "strip_prefix": True},
        {"name": f"shop.test:{port}/api/v1.0", "strip_prefix": True},
        {"name": "shop.test/old", "redirect": "new.test"},
        {"name": "www.shop.test", "redirect": "shop.test"},
        f"*.shop.test:{port}/only",
        {"name": f"rpc.test:{grpc}", "protocol": "grpc"},
        {"name": f"tls.test:{await site.backend(context)}", "protocol": "https"},
    ]
    file = write(site, {"shop": shop_routes, "wiki": f"wiki.test:{port}"})
    await serve(site, file, "shop.test", "a.shop.test", "rpc.test", "tls.test", "wiki.test")

    forged = ("-HX-Forwarded-Prefix: /x", "-HX-Real-IP: 10.0.0.9", "-HForwarded: for=10.0.0.9")
    for asked, prefix, path in [
        ("/", None, "/"),
        ("/apiary", None, "/apiary"),
        ("/API/a", None, "/API/a"),
        ("/api", "/api", "/"),
        ("/api/a//b%2Fc/../d?e=//", "/api", "/a//b%2Fc/../d?e=//"),
        ("/api/v1.0/a", "/api/v1.0", "/a"),
        ("/api/v1x0/a", "/api", "/v1x0/a"),
    ]:
        got = received(await site.get(f"https://shop.test{asked}", "--path-as-is", *forged))
        assert (got.get("x-forwarded-prefix"), got["path"]) == (prefix, path)
        assert (got["x-real-ip"], got["x-forwarded-proto"]) == (HERE, "https")
        assert "forwarded" not in got
    for asked, location in [
        ("https://shop.test/old/a?b", "https://new.test/old/a?b"),
        ("https://www.shop.test/only?b", "https://shop.test/only?b"),
    ]:
        response = await site.get(asked)
        assert " 308" in response[:15]
        assert f"location: {location}\n" in response
    assert received(await site.get("https://a.shop.test/only"))["host"] == "a.shop.test"
    assert " 404" in (await site.get("https://a.shop.test/"))[:15]
    assert received(await site.get("https://tls.test/"))["host"] == "tls.test"
    assert received(await site.get("https://wiki.test/"))["host"] == "wiki.test"
    assert (await site.get("https://rpc.test/")).endswith("HTTP/2.0")
    upgrade = ("--http1.1", "-HConnection: Upgrade", "-HUpgrade: websocket")
    assert (await site.get("https://rpc.test/", *upgrade)).endswith("HTTP/1.1")


async def test_no_post_goes_over_a_connection_that_its_server_drops(site: Site) -> None:
    async def answer_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await reader.read(1)  # like uWSGI, but so late that the next request always meets it
        writer.close()

    port = free_port()
    async with await asyncio.start_server(answer_once, HERE, port):
        await serve(site, write(site, {"shop": f"shop.test:{port}"}), "shop.test")
        for _ in range(3):
            assert " 200" in (await site.get("https://shop.test/", "-XPOST"))[:15]


async def test_a_password_protects_all_but_the_public_paths(site: Site, capsys) -> None:
    port = await site.backend()
    routes = [
        {"name": f"shop.test:{port}", "password": "users"},
        {"name": f"shop.test:{port}/hooks", "public": True, "strip_prefix": True},
        f"shop.test:{port}/hooks/admin",
        {"name": "shop.test/old", "redirect": "new.test"},
    ]
    login = '#an "n: {a}:$word '
    unfit = ["import:secret", "{$HOME}:secret", f"long:{'secret' * 13}", '#an "n:secret']
    file = write(site, {"shop": routes}, users="\r\n".join([login, *unfit]))
    said = capsys.readouterr().err
    assert all(f"line {number} of" in said for number in range(2, 6))
    assert "secret" not in said.replace("/secrets/", "")
    assert "$word" not in file.read_text()
    await serve(site, file, "shop.test")

    assert "authorization" not in received(await site.get("https://shop.test/", "-u", login))
    assert " 401" in (await site.get("https://shop.test/", "-u", "import:secret"))[:15]
    got = received(await site.get("https://shop.test/hooks/a", "-HAuthorization: Bearer b"))
    assert (got["path"], got["authorization"]) == ("/a", "Bearer b")
    tunnel = ("--http1.1", "-HConnection: Upgrade", "-HUpgrade: h2c")
    assert "upgrade" not in received(await site.get("https://shop.test/hooks/a", *tunnel))
    refused = ("--http1.1", "-dx", "-o/dev/null", "-w%{num_connects}")
    assert await site.get("https://shop.test/[1-3]", *refused) == "100"
    below = ("/admin", "/../a", "/%2e%2e/a", "/a%2Fb", "//a", "/a;b", "/%252e")
    for path in ("/", "/old", "/Hooks", "/hooksx", "/a/../hooks", *(f"/hooks{x}" for x in below)):
        assert " 401" in (await site.get(f"https://shop.test{path}", "--path-as-is"))[:15], path


async def test_a_domain_stays_closed_if_caddy_can_take_none_of_its_logins(site: Site) -> None:
    route = {"name": f"shop.test:{await site.backend()}", "password": "users"}
    await serve(site, write(site, {"shop": route}, users="{a}:b"), "shop.test")
    assert " 401" in (await site.get("https://shop.test/", "-u", "{a}:b"))[:15]


async def test_a_balancer_headers_and_own_certificates_keep_their_effect(site: Site) -> None:
    own_certificate("own.pem", "*.shop.test")
    port = await site.backend()
    file = write(
        site,
        {"shop": [f"a.shop.test:{port}", f"other.test:{port}"]},
        LOCAL._replace(behind=(f"{BALANCER}/32",), header=("api_key", "web.*")),
        of_proxy={"secrets/caddy-domains/certificates/own-0.pem": Path("own.pem").read_text()},
        self_certified=frozenset({"a.shop.test"}),
    )
    await serve(site, file, "a.shop.test", "other.test")
    assert "Issuer:CN = *.shop.test" in await site.get("https://a.shop.test/", *CERTIFICATE)
    claims = ("-HX-Forwarded-For: 10.0.0.9", "-HX-Forwarded-Proto: https", "-Hapi_key: k")
    got = received(await site.get("http://a.shop.test/", "--interface", BALANCER, *claims))
    assert (got["x-real-ip"], got["x-forwarded-proto"]) == ("10.0.0.9", "https")
    assert got["api_key"] == "k"
    assert "Location: https://a.shop.test/" in await site.get("http://a.shop.test/", *claims)
    assert received(await site.get("https://a.shop.test/", *claims))["x-real-ip"] == HERE
    passed_on = ("--interface", BALANCER, "--haproxy-protocol")
    assert received(await site.get("https://other.test/", *passed_on))["x-real-ip"] == BALANCER


async def test_certificates_come_from_the_proxys_authority_with_its_account(site: Site) -> None:
    key = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"
    binding = {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"kid": key}}
    _, url, _, root = site.start_pebble(site.http, **binding)
    site.point_at(HERE)
    file = write(
        site,
        {"shop": ["a.shop.test", "*.shop.test"]},
        ProxyOptions(ca=url, ca_root="stored", ca_account="stored", email="o'neil@shop.test"),
        of_proxy={
            f"secrets/caddy-domains/{proxy.CA_ROOT}": Path(root).read_text(),
            f"secrets/caddy-domains/{proxy.CA_ACCOUNT}": f"kid:{key}\n",
        },
    )
    assert key not in file.read_text()
    await serve(site, file, "b.shop.test")
    async with asyncio.timeout(120):
        while "Pebble" not in await site.get("https://a.shop.test/", *CERTIFICATE):
            await asyncio.sleep(0.2)
    assert "o'neil@shop.test" in run(caddy(), "adapt", "--config", str(file)).stdout
