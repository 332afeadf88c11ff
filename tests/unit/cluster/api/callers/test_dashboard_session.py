"""Signing in to the page over TLS, and what other pages in the same browser can make it do."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace

from cluster.model.ids import ServiceId
from cluster.model.meta import Meta
from cluster.model.services.container import ContainerSpec
from cluster.model.services.service import Service, ServiceSpec, TaskSpec
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import Extensions, HttpRoute, label_text
from stack.engine_api.well_known import CSRF_HEADER, EXTENSION_LABEL, NAMESPACE_LABEL
from tests.unit.cluster.api.callers.dashboard_browser import OWN, Browser
from tests.unit.cluster.api.token_endpoint import accepting_tokens


def add_service(tx: Transaction) -> None:
    labels = {NAMESPACE_LABEL: "shop"}
    template = TaskSpec(container_spec=ContainerSpec(image="busybox"))
    spec = ServiceSpec(name="shop_web", labels=labels, task_template=template)
    tx.create(Service(id=ServiceId("s" * 25), meta=Meta(), spec=spec, spec_version=1))


@pytest.fixture
async def browser(tmp_path: Path) -> AsyncIterator[Browser]:
    async with accepting_tokens(tmp_path) as (url, node):
        trusted = ssl.create_default_context(cafile=str(tmp_path / "server/ca.pem"))
        async with aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(ssl=trusted),
            cookie_jar=aiohttp.CookieJar(unsafe=True),  # the server has no name
        ) as session:
            yield Browser(session, url, node)


async def test_a_token_opens_the_dashboard_until_it_is_removed(browser: Browser) -> None:
    assert (await browser("GET", "/ui/session"))[0] == 401
    assert (await browser("GET", "/services"))[0] == 401
    user = await browser.sign_in(await browser.token("tv"))
    assert browser.set_cookie.startswith("__Host-stackyard=stk_")
    assert browser.set_cookie.endswith("; Path=/; Secure; HttpOnly; SameSite=Strict")
    assert (user["CanWrite"], user["Name"], user["CanSignOut"]) == (False, "token tv", True)
    assert (await browser("GET", "/ui/session")) == (200, user)
    assert (await browser("GET", "/services"))[0] == 200
    await browser.remove("tv")
    status, said = await browser("GET", "/services")
    assert (status, "was rotated or removed" in said["message"]) == (401, True)


async def test_a_remote_token_signs_in_as_it_was_printed(browser: Browser) -> None:
    printed = f"{await browser.token('tv')}.{'0' * 64}@203.0.113.1+203.0.113.2"
    assert (await browser.sign_in(printed))["Name"] == "token tv"
    assert (await browser("GET", "/services"))[0] == 200


async def test_signing_out_needs_no_valid_token(browser: Browser) -> None:
    await browser.sign_in(await browser.token("tv"))
    await browser.remove("tv")
    assert (await browser("DELETE", "/ui/session"))[0] == 204
    status, said = await browser("GET", "/ui/session")
    assert (status, "needs a deploy token" in said["message"]) == (401, True)


async def test_a_stream_to_the_dashboard_ends_when_its_token_is_removed(browser: Browser) -> None:
    await browser.sign_in(await browser.token("ci", "shop"))
    await browser.node.memory.update(add_service)
    url = f"{browser._url}/services/shop_web/logs?stdout=1&follow=1"
    async with browser._session.get(url, headers=OWN) as answer:
        assert answer.status == 200
        await browser.remove("ci")
        with pytest.raises(aiohttp.ClientError):
            await asyncio.wait_for(answer.read(), 5)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Sec-Fetch-Site": "same-origin"}, 200),
        ({"Sec-Fetch-Site": "none"}, 200),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
        ({"Sec-Fetch-Site": "same-site"}, 403),
        ({"Origin": "https://evil.example"}, 403),
        ({"Origin": "null"}, 403),
        ({}, 200),
    ],
)
async def test_the_cookie_is_not_accepted_from_other_pages(
    browser: Browser, headers: dict[str, str], status: int
) -> None:
    await browser.sign_in(await browser.token("tv"))
    assert (await browser("GET", "/nodes", headers=headers))[0] == status


async def test_a_change_needs_the_csrf_token(browser: Browser) -> None:
    await browser.sign_in(await browser.token("ci", "shop"))
    path = "/stackyard/services/shop_web/restart"
    for headers in ({}, OWN, {**OWN, CSRF_HEADER: "0" * 64}):
        status, said = await browser("POST", path, headers=headers)
        assert (status, said["message"].startswith(CSRF_HEADER)) == (403, True)
    known = {CSRF_HEADER: browser.csrf}
    assert (await browser("POST", path, headers={**OWN, **known}))[0] == 404  # no such service
    for foreign in ({"Sec-Fetch-Site": "none"}, {"Origin": "https://evil.example"}):
        status, said = await browser("POST", path, headers={**foreign, **known})
        assert (status, said["message"]) == (403, "the request comes from another page")


async def test_the_dashboards_rollback_takes_no_password(browser: Browser) -> None:
    def protect(tx: Transaction) -> None:
        add_service(tx)
        [service] = tx.state.services
        route = HttpRoute(name="shop.test", port=80)
        previous, present = (
            replace(
                service.spec,
                labels={
                    NAMESPACE_LABEL: "shop",
                    EXTENSION_LABEL: label_text(Extensions(http=(one,))),
                },
            )
            for one in (route, replace(route, password="users"))
        )
        tx.update(replace(service, spec=present, previous_spec=previous))

    await browser.node.memory.update(protect)
    await browser.sign_in(
        await browser.token("ci", "shop", allowed=("http=shop.test", "host-namespaces"))
    )
    [before] = browser.node.memory.view().services
    path = f"/services/shop_web/update?rollback=previous&version={before.meta.version}"
    status, said = await browser("POST", path, headers={**OWN, CSRF_HEADER: browser.csrf})
    assert (status, "--accept shop.test" in said["message"]) == (400, True), said
    assert list(browser.node.memory.view().services) == [before]


async def test_other_pages_cannot_sign_in_or_out(browser: Browser) -> None:
    token = await browser.token("tv")
    foreign = {"Sec-Fetch-Site": "cross-site"}
    for method in ("POST", "DELETE"):
        status, _ = await browser(method, "/ui/session", {"Token": token}, headers=foreign)
        assert (status, browser.set_cookie) == (403, "")


@pytest.mark.parametrize(
    ("body", "status"),
    [({"Token": "stk_x"}, 401), ({}, 401), ({"Token": 5}, 400), ({"Token": "x" * 2000}, 400)],
)
async def test_an_invalid_token_does_not_sign_in(browser: Browser, body: Any, status: int) -> None:
    assert (await browser("POST", "/ui/session", body))[0] == status
    assert not browser.set_cookie


async def test_the_authorization_header_takes_precedence_over_the_cookie(browser: Browser) -> None:
    await browser.sign_in(await browser.token("tv"))
    status, _ = await browser("GET", "/nodes", headers={"Authorization": "Bearer stk_x"})
    assert status == 401


async def test_opening_the_dashboard_without_a_session_is_not_logged(
    browser: Browser, capsys: pytest.CaptureFixture[str]
) -> None:
    for path in ("/ui/session", "/nodes"):
        assert (await browser("GET", path))[0] == 401
    assert "client refused" not in capsys.readouterr().err
    assert (await browser("GET", "/nodes", headers={}))[0] == 401
    assert "client refused" in capsys.readouterr().err
