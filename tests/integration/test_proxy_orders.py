"""Certificates on request, behind a CDN and over a bad connection, with real Caddy and Pebble."""

import asyncio
import socket
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import aiohttp
import josepy
import pytest
from acme import messages
from aiohttp import web
from cryptography import x509

from cluster.ca.authority import Authority
from cluster.features.proxy import acme_network, renewal_info, storage
from cluster.features.proxy.issuer import Issuer
from cluster.features.proxy.renewal_info import RenewalInfo
from cluster.model.units import SECOND_NS
from stack.features.proxy import probe
from tests.integration.proxy_site import CERTIFICATE, HERE, HOUR_S, Site, site
from tests.support.manual_clock import ManualClock
from tests.support.proxy_leader import leading, run_tasks
from tests.unit.cluster.features.proxy.proxied_projects import UP, own_certificate
from tests.unit.cluster.rules.shop_project import shop
from tools.support.free_port import free_port

__all__ = ["shop", "site"]

RENEW = ("proxy", "renew", "A.test")
Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


async def lead(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the real leader from now on. The API and the leader get the same clock."""
    now = site.clock.now()
    monkeypatch.setattr(ManualClock, "now", lambda _: now)
    monkeypatch.setattr("cluster.features.proxy.leader._FIRST_ORDER_AFTER_S", 0)
    monkeypatch.setattr("cluster.features.proxy.leader._CHECK_CERTIFICATE_EVERY_S", 3600)
    monkeypatch.setattr(Issuer, "_points_here", lambda *_: asyncio.sleep(0, False))
    await site.stack.enter_async_context(leading(site.shop.node, site.top, site.clock))


async def serve(site: Site, handler: Handler, certificate: Path | None = None) -> int:
    context = None
    if certificate is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate)
    runner = web.ServerRunner(web.Server(handler))
    await runner.setup()
    site.stack.push_async_callback(runner.cleanup)
    port = free_port()
    await web.TCPSite(runner, HERE, port, ssl_context=context).start()
    return port


async def test_renew_tries_again_at_once_and_replaces_the_key(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.up(*site.start_pebble(site.http))
    site.point_at("127.0.0.3")
    await site.deploy(f"a.test:{await site.backend()}")
    assert "is not running" in await site.shop(*RENEW, code=1)
    await lead(site, monkeypatch)
    assert "no service has the domain" in await site.shop("proxy", "renew", "b.test", code=1)
    Path("token").write_text(await site.shop.token(Allow=["http=a.test"]))
    assert "may not" in await site.shop("--token-file", "token", *RENEW, code=1)
    said = await site.shop(*RENEW, code=1)
    assert "connection refused" in said
    assert "the next attempt is at 20" in said
    await site.shop("status", "shop")
    assert "the next attempt is at 20" in site.shop.out

    site.point_at(HERE)
    keys = set()
    for _ in range(5):
        await site.shop(*RENEW)
        keys.add((site.top / "task/0/keys/a.test").read_text().partition("PRIVATE KEY")[2])
    assert len(keys) == 5
    assert "Pebble" in await site.get("https://a.test/", *CERTIFICATE)
    assert "5 certificates within a week" in await site.shop(*RENEW, code=1)
    assert (site.count("failed checks"), site.count("certificates")) == (2, 5)


async def test_a_replacement_that_fails_is_repeated_although_the_certificate_is_new(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.up("--ca", "local")
    await site.deploy("a.test")
    leaked = storage.key_pairs(site.shop.state)
    with monkeypatch.context() as patch:
        patch.setattr(Authority, "sign_site", lambda *_: "")
        await lead(site, patch)
        assert "has sent no certificate" in await site.shop(*RENEW, code=1)
    assert storage.key_pairs(site.shop.state) == leaked
    site.clock.advance(60)
    await site.lead()
    assert storage.key_pairs(site.shop.state) != leaked
    assert not site.findings()


async def revoke(site: Site) -> None:
    """Revoke the certificate of a.test."""
    leaf = x509.load_pem_x509_certificate(storage.key_pairs(site.shop.state)["a.test"])
    await site.post("/revoke-cert", messages.Revocation(certificate=leaf, reason=0))


@pytest.mark.variant(of="test_renew_tries_again_at_once_and_replaces_the_key")
async def test_a_revoked_certificate_is_replaced_within_the_limits(site: Site) -> None:
    async def certificates_after(hours: int) -> int:
        site.clock.advance(hours * HOUR_S)
        await site.lead()
        assert not site.findings()
        return site.count("certificates")

    await site.up(*site.start_pebble(site.http, reuse=100, release="new-pebble"))
    site.point_at(HERE)
    await site.deploy(f"a.test:{await site.backend()}")
    assert await certificates_after(6) == 1
    revoked = await site.get("https://a.test/", *CERTIFICATE)
    await revoke(site)
    assert await certificates_after(0) == 2
    served = await site.get("https://a.test/", *CERTIFICATE)
    assert "Pebble" in served
    assert served != revoked
    assert "has been marked as replaced" in (site.top / "pebble.log").read_text()

    await revoke(site)
    assert await certificates_after(5) == 2
    assert await certificates_after(1) == 3
    await revoke(site)
    assert await certificates_after(6) == 4
    await revoke(site)
    assert await certificates_after(6) == 4, "the fifth of a week is for the user"


async def test_only_a_usable_answer_of_the_authority_advises_a_renewal(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    past = {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}
    directory = {}
    answers: list[web.Response | None] = []

    async def authority(request: web.BaseRequest) -> web.Response:
        if request.path == "/dir":
            return web.json_response(directory)
        answer = answers.pop()
        if answer is None:
            await asyncio.sleep(1)
            return web.json_response({"suggestedWindow": past})
        return answer

    await site.up(*site.start_pebble(site.http))
    site.point_at(HERE)
    await site.deploy("a.test")
    pem = storage.key_pairs(site.shop.state)["a.test"]
    pebble = storage.authority_of(site.shop.state)
    now_s = site.clock.now() // SECOND_NS
    assert not await RenewalInfo().advises_renewal(pebble, "a.test", pem, now_s)

    address = f"http://{HERE}:{await serve(site, authority)}"
    directory["renewalInfo"] = f"{address}/info"
    ca = pebble._replace(url=f"{address}/dir")
    info = RenewalInfo()
    for answer in (
        web.json_response({"suggestedWindow": past}, status=500),
        web.Response(text="<html>"),
        web.json_response({"suggestedWindow": {"start": past["end"], "end": past["start"]}}),
        web.json_response({"suggestedWindow": {**past, "end": None}}),
    ):
        answers.append(answer)
        now_s += 6 * HOUR_S
        assert not await info.advises_renewal(ca, "a.test", pem, now_s)
        assert not answers

    answers.append(web.json_response({"suggestedWindow": past}))
    assert not await info.advises_renewal(ca, "a.test", pem, now_s + HOUR_S), "asked too often"
    assert await info.advises_renewal(ca, "a.test", pem, now_s + 6 * HOUR_S)

    answers.append(None)
    monkeypatch.setattr(renewal_info, "_TIMEOUT_S", 0.1)
    assert not await RenewalInfo().advises_renewal(ca, "a.test", pem, now_s)


async def test_an_order_survives_lost_responses_and_errors_of_the_server(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(acme_network, "_REPEAT_PAUSES_S", (0, 0, 0, 0))
    options = site.start_pebble(site.http)
    pebble = options[1].removesuffix("/dir")
    session = await site.stack.enter_async_context(aiohttp.ClientSession())
    accepted: Counter[str] = Counter()

    async def relay(request: web.BaseRequest) -> web.Response:
        """Lose the first response for each kind of resource, and fail the second that only reads."""
        body = await request.read()
        async with session.request(
            request.method, pebble + request.path, data=body, headers=request.headers, ssl=False
        ) as response:
            content = await response.read()
        kind = request.path.split("/")[1]
        if response.ok and kind not in {"order-plz", "chalZ"}:
            accepted[kind] += 1
            if accepted[kind] == 1:
                request.transport.abort()
            if accepted[kind] == 2:
                return web.Response(status=503)
        headers = response.headers.copy()
        headers.popall("Transfer-Encoding", None)
        return web.Response(status=response.status, headers=headers, body=content)

    both = site.top / "relay.pem"
    both.write_text((site.top / "server.crt").read_text() + (site.top / "server.key").read_text())
    port = await serve(site, relay, both)
    await site.up("--ca", f"https://{HERE}:{port}/dir", *options[2:])
    await site.deploy("a.test")
    assert not site.findings()
    assert {"dir", "finalize-order", "my-order", "certZ"} <= accepted.keys()
    assert (site.count("orders"), site.count("certificates")) == (1, 1)


class Cdn:
    """Redirects HTTP to HTTPS, and forwards HTTPS to the proxy, as Cloudflare does."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self.mode = "full"
        self.http = 0
        self.https = 0

    async def start(self) -> None:
        own_certificate("edge.pem", "a.test")
        self.http = await serve(self._site, self._redirect)
        self.https = await serve(self._site, self._forward, Path("edge.pem"))

    async def _redirect(self, request: web.BaseRequest) -> web.Response:
        return web.Response(status=301, headers={"Location": f"https://a.test{request.path}"})

    async def _forward(self, request: web.BaseRequest) -> web.Response:
        url = f"https://{HERE}:{self._site.https}{request.path}"
        if self.mode == "flexible":
            url = f"http://{HERE}:{self._site.http}{request.path}"
        if self.mode == "other":
            return web.Response(text="another site")
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.request(
                    request.method,
                    url,
                    headers={"Host": "a.test"},
                    ssl=self.mode == "strict",
                    server_hostname="a.test" if url.startswith("https") else None,
                    allow_redirects=False,
                ) as response,
            ):
                headers = {"Location": response.headers.get("Location", "")}
                return web.Response(
                    status=response.status, headers=headers, body=await response.read()
                )
        except aiohttp.ClientSSLError:
            return web.Response(status=526)


async def test_behind_a_cdn_the_challenge_is_answered_over_https_without_a_certificate(
    site: Site,
) -> None:
    cdn = Cdn(site)
    await cdn.start()

    async def follow_redirect(request: web.BaseRequest) -> web.Response:
        """Follow the CDN's redirect for Pebble, which would need the real port 443 for that."""
        url = f"https://{HERE}:{cdn.https}{request.path}"
        async with aiohttp.ClientSession() as session, session.get(url, ssl=False) as response:
            return web.Response(status=response.status, body=await response.read())

    await site.up(*site.start_pebble(await serve(site, follow_redirect)))
    await site.deploy("a.test")
    assert (site.count("failed checks"), site.count("certificates")) == (0, 1)


@pytest.mark.variant(
    of="test_behind_a_cdn_the_challenge_is_answered_over_https_without_a_certificate"
)
async def test_the_status_recognises_a_cdn_and_says_what_is_wrong_with_it(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    cdn = Cdn(site)
    await cdn.start()
    await site.up("--ca", "local")
    await site.deploy(f"a.test:{await site.backend()}")
    await lead(site, monkeypatch)
    await site.shop.node.store().update(run_tasks)
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, port, *a, **k: resolve(HERE, port, *a))
    monkeypatch.setattr(probe, "HTTP_PORT", cdn.http)
    monkeypatch.setattr(probe, "HTTPS_PORT", cdn.https)
    assert "warning" not in await site.shop("proxy")
    advice = {
        "strict": "does not accept the proxy's certificate (status 526)",
        "flexible": "let it use port 443",
        "other": "otherwise correct the DNS record",
    }
    for cdn.mode, words in advice.items():
        assert words in await site.shop("proxy", code=1)


@pytest.mark.variant(of="test_renew_tries_again_at_once_and_replaces_the_key")
async def test_an_authority_that_requires_credentials_issues_a_certificate_with_the_right_ones(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = josepy.encode_b64jose(bytes(range(224, 256)))
    accounts = {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"me": key}}
    await site.up(*site.start_pebble(site.http, **accounts))
    site.point_at(HERE)
    await site.deploy(f"a.test:{await site.backend()}")
    await lead(site, monkeypatch)
    assert "run 'stack proxy up --ca-account FILE'" in await site.shop(*RENEW, code=1)

    async def give(credentials: str) -> None:
        Path("account").write_text(f"{credentials}\n")
        await site.shop(*UP, "--ca-account", "account")

    await give(f"me:{key[::-1]}")
    assert "has got no new certificate" in await site.shop(*RENEW, code=1)
    await give(f"me:{key}")
    await site.shop(*RENEW)
    assert "Pebble" in await site.get("https://a.test/", *CERTIFICATE)
    await site.shop(*UP, "--reset", "ca-account")  # the account needs them only once
    await site.shop(*RENEW)
    assert site.count("certificates") == 2
