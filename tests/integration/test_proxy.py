"""A real Caddy and a real ACME server on loopback, with what the real commands have stored."""

import ssl
from collections.abc import AsyncIterator

import grpc
import pytest
from aiohttp import web

from cluster.features.proxy import storage
from stack.features.proxy.rules import IMAGE
from tests.integration.proxy_site import (
    BALANCER,
    CERTIFICATE,
    DAY_S,
    HERE,
    HOUR_S,
    Site,
    received,
    site,
)
from tests.unit.cluster.rules.shop_project import shop
from tools.lab.host import run
from tools.lab.programs import tool
from tools.support.free_port import free_port
from tools.workloads.proxy_lab import pebble_command

__all__ = ["shop", "site"]


def test_the_default_image_is_the_tested_release() -> None:
    version = run(str(tool("caddy") / "bin/caddy"), "version").stdout.split()[0]
    assert f"caddy:{version.removeprefix('v')}" == IMAGE


async def test_a_service_gets_named_headers_and_no_address_that_a_client_claims(site: Site) -> None:
    await site.up("--ca", "local", "--behind", BALANCER, "--header", "api_*", "--header", "a.b")
    await site.deploy(f"a.test:{await site.backend()}")
    claimed = ("Forwarded", "X-Forwarded-Port", "X-Forwarded-Prefix", "X-Real-IP", "X_Real_IP")
    options = [f"-H{name}: claimed" for name in (*claimed, "api-key", "un_named")]
    options += ["-HX-Forwarded-For: 192.0.2.1, 192.0.2.7", "-HX-Forwarded-Proto: https"]
    got = received(await site.get("https://a.test/", *options, "-Hapi_key: 1", "-Ha.b: 2"))
    assert (got["api_key"], got["a.b"], got["x-forwarded-proto"]) == ("1", "2", "https")
    assert got["x-real-ip"] == got["x-forwarded-for"] == HERE
    assert "claimed" not in got.values()
    assert " 308" in await site.get("http://a.test/", *options)
    for url in ("http://a.test/", "https://a.test/"):
        got = received(await site.get(url, *options, "--interface", BALANCER))
        assert got["x-real-ip"] == got["x-forwarded-for"] == "192.0.2.7"
        assert got["x-forwarded-port"] == "claimed"
    assert received(await site.get("https://a.test/", *(f"-Hh{n}: {'x' * 7000}" for n in range(4))))
    at_once = ("--http1.1", "-Z", "--parallel-immediate", "-HConnection: close")
    assert (await site.get("https://a.test/[1-200]", *at_once)).count("200 OK") == 200


async def test_a_protected_domain_admits_only_its_own_passwords(site: Site) -> None:
    await site.up("--ca", "local", "--behind", BALANCER)
    port = await site.backend()
    http = [{"name": f"{name}.test:{port}", "password": name} for name in "ab"]
    await site.deploy(
        [*http, f"a.test:{port}/api"], a="ann:secret???>>>\r\nbob:ö:\n", b="ann:other"
    )
    for login in ("ann:secret???>>>", "bob:ö:"):
        assert "authorization" not in received(await site.get("https://a.test/api", "-u", login))
    wrong = [f"-uann:{word}" for word in ("wrong", "other", "", "secre", "secret???>>")]
    wrong += [f"-HAuthorization: Basic {text}" for text in ("", "****", "////", "../../written")]
    for option in ("-HAccept: */*", "-HHost: A.test.", *wrong):
        for path in ("", "api"):
            assert "HTTP/2 401" in await site.get(f"https://a.test/{path}", option), option
    decrypted = ("--interface", BALANCER, "-HX-Forwarded-Proto: https")
    assert "Www-Authenticate: Basic" in await site.get("http://a.test/", *decrypted)

    await site.deploy([http[0], f"b.test:{port}"], "--accept=b.test", a="ann:new")
    assert "HTTP/2 401" in await site.get("https://a.test/", "-ubob:ö:")
    assert received(await site.get("https://a.test/", "-uann:new"))
    assert (
        received(await site.get("https://b.test/", "-HAuthorization: a/b"))["authorization"]
        == "a/b"
    )

    await site.shop("stop", "shop_web")
    await site.lead()
    stopped = await site.get("https://b.test/")
    assert all(text in stopped for text in ("HTTP/2 503", "retry-after: 60", "is stopped"))


async def test_grpc_and_https_are_forwarded_and_each_502_names_its_cause(site: Site) -> None:
    async def repeat(requests: AsyncIterator[bytes], _: object) -> AsyncIterator[bytes]:
        async for one in requests:
            yield one

    await site.up("--ca", "local")
    await site.deploy("rpc.test")
    context, server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), grpc.aio.server()
    context.load_cert_chain(site.top / "task/0/keys/rpc.test")
    methods = {"Repeat": grpc.stream_stream_rpc_method_handler(repeat)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Echo", methods)])
    rpc = server.add_insecure_port(f"{HERE}:0")
    await server.start()
    site.stack.push_async_callback(server.stop, None)
    plain, tls = await site.backend(), await site.backend(context)
    cases = {
        "rpc": (rpc, "grpc", ""),
        "tls": (tls, "https", '"host": "tls.test"'),
        "a": (free_port(), "http", "error=connection_refused"),
        "b": (rpc, "http", "error=http_protocol_error"),
        "c": (plain, "https", "error=tls_protocol_error"),
        "d": (tls, "http", "error=connection_terminated"),
    }
    await site.deploy([{"name": f"{k}.test:{v[0]}", "protocol": v[1]} for k, v in cases.items()])
    for name, (_, _, text) in cases.items():
        assert text in await site.get(f"https://{name}.test/", "-XOPTIONS", "-HUser-Agent:"), name
    root = storage.read(site.shop.state, "pki/authorities/local")["root.crt"]
    options = [("grpc.ssl_target_name_override", "rpc.test"), ("grpc.enable_http_proxy", 0)]
    trust = grpc.ssl_channel_credentials(root)
    async with grpc.aio.secure_channel(f"{HERE}:{site.https}", trust, options) as channel:
        call = channel.stream_stream("/Echo/Repeat")(timeout=60)
        for word in (b"one", b"two"):
            await call.write(word)
            assert await call.read() == word
        await call.done_writing()
        assert await call.code() == grpc.StatusCode.OK


@pytest.mark.variant(of="test_no_hour_has_more_than_five_failed_validations")
async def test_a_failing_name_stays_below_the_limits(site: Site) -> None:
    arrives_at_minute = 17
    await site.up(*site.start_pebble(site.http))
    site.point_at("127.0.0.3")
    await site.deploy(f"a.test:{await site.backend()}")
    totals = [0, site.count("failed checks")]
    for minute in range(24 * 60):
        site.is_here = minute >= arrives_at_minute and minute % 2 == 1  # but never for the CA
        before = site.shop.state
        await site.lead()
        totals.append(totals[-1] if site.shop.state is before else site.count("failed checks"))
        site.clock.advance(60)
    assert max(late - early for early, late in zip(totals, totals[61:], strict=False)) <= 5
    assert totals[1:9] == [1, 1, 2, 2, 2, 2, 2, 3]
    assert 5 < totals[-1] < 18
    assert "placeholder" in await site.get("https://a.test/", *CERTIFICATE)
    assert site.count("orders") == totals[-1], "a visitor has caused an order"


async def test_a_failed_renewal_is_found_and_tried_again_when_the_name_returns(site: Site) -> None:
    await site.up(*site.start_pebble(site.http, reuse=100), "--email", "a+b@example.com")
    await site.deploy(f"a.test:{await site.backend()}")
    served = ("https://a.test/", *CERTIFICATE)
    first = await site.get(*served)
    assert "Pebble" in first
    assert not site.findings()
    await site.end_authorization()
    site.point_at("127.0.0.3")
    site.clock.advance(55 * DAY_S)
    await site.lead()
    [found] = site.findings()
    assert "a.test has a certificate valid only until" in found
    assert "connection refused" in found
    assert await site.get(*served) == first
    site.point_at(HERE)
    await site.lead()
    assert not site.findings()
    assert "Pebble" in (second := await site.get(*served))
    assert second != first
    site.clock.advance(HOUR_S)
    await site.lead()  # by its clock, this one is due too
    assert (site.count("certificates"), site.count("accounts")) == (2, 1)


async def test_a_reused_authorization_needs_no_check(site: Site) -> None:
    await site.up(*site.start_pebble(site.http, reuse=100))
    await site.deploy("a.test")
    site.point_at("127.0.0.3")
    site.clock.advance(55 * DAY_S)
    await site.lead()
    assert (site.count("failed checks"), site.count("certificates")) == (0, 2)


async def test_a_rate_limit_is_shown_and_waited_for(site: Site) -> None:
    port, posts = free_port(), []

    async def refuse(request: web.BaseRequest) -> web.Response:  # Pebble has no rate limits
        if request.method != "POST":
            urls = dict.fromkeys(("newNonce", "newAccount"), str(request.url))
            return web.json_response(urls, headers={"Replay-Nonce": "once"})
        posts.append(request.headers["User-Agent"])
        return web.json_response(
            {"detail": "too many"}, status=429, headers={"Retry-After": "5000"}
        )

    pebble_command(site.top, HERE, (0, 0, 0, 0), 0)  # makes the server's certificate
    context, runner = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), web.ServerRunner(web.Server(refuse))
    context.load_cert_chain(site.top / "server.crt", site.top / "server.key")
    await runner.setup()
    site.stack.push_async_callback(runner.cleanup)
    await web.TCPSite(runner, HERE, port, ssl_context=context).start()
    await site.up("--ca", f"https://{HERE}:{port}/", "--ca-root", f"{site.top}/server.crt")
    await site.deploy("a.test")
    assert site.findings() == ["domain a.test has no certificate yet: too many"]
    for count in (1, 2):
        site.clock.advance(HOUR_S)
        await site.lead()
        assert posts == ["stackyard"] * count


async def test_with_port_80_closed_the_second_attempt_uses_port_443(site: Site) -> None:
    await site.up(*site.start_pebble(free_port()))
    await site.deploy("a.test")
    site.clock.advance(HOUR_S)
    await site.lead()
    assert (site.count("failed checks"), site.count("certificates")) == (1, 1)
    site.clock.advance(55 * DAY_S)
    await site.lead()  # the renewal begins with the challenge that has worked
    assert (site.count("failed checks"), site.count("certificates")) == (1, 2)
