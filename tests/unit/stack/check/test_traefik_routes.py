"""`stack check` prints the line that replaces a simple Traefik rule, and what that line loses."""

import json

import pytest

from stack.check.rule import Finding, Severity
from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.engine_api.extensions import routes_of
from stack.translate.stack_spec import stack_spec
from tests.unit.stack.check.checked_projects import look, web

PORT = "services.app.loadbalancer.server.port=8080"
RULE = "routers.app.rule=Host(`a.test`)"
API = "routers.app.rule=Host(`a.test`) && PathPrefix(`/api`)"
STRIP = ("routers.app.middlewares=strip@docker", "middlewares.strip.stripPrefix.prefixes=/b, /api")


def labelled(*labels: str) -> str:
    return "labels: " + json.dumps([f"traefik.http.{label}" for label in labels])


def advice(text: str) -> list[Finding]:
    return [one for one in look(text) if one.rule == "traefik-route"]


def served(text: str) -> list[str]:
    """The routes that a deployment of a file makes."""
    loaded = load(Source((SourceFile("a.yml", text.encode()),), "/srv/shop", {}), "", ())
    (service,) = stack_spec(loaded.compose, loaded.root).services
    return [
        f"{one.address} {one.port}{one.protocol}{' stripped' if one.strip_prefix else ''}"
        for one in routes_of(service["Labels"])
    ]


@pytest.mark.parametrize(
    ("labels", "routes"),
    [
        ([RULE, PORT], ["a.test 8080"]),
        ([API, PORT, *STRIP], ["a.test/api 8080 stripped"]),
        ([API.replace(".app.", ".plain."), API, PORT, *STRIP], ["a.test/api 8080 stripped"]),
        (['routers.app.rule=Host("A.test") && PathPrefix("/api/")', PORT], ["a.test/api 8080"]),
        (["routers.app.rule=PathPrefix(`/`)&&Host(`a.test`)", PORT], ["a.test 8080"]),
        (["routers.app.rule=Host(`a.test`, `b.test`)", PORT], ["a.test 8080", "b.test 8080"]),
        (
            ["routers.app.rule=(Host(`a.test`) || Host(`b.test`)) && PathPrefix(`/v1`)", PORT],
            ["a.test/v1 8080", "b.test/v1 8080"],
        ),
        ([RULE, PORT, "services.app.loadBalancer.server.scheme=h2c"], ["a.test 8080grpc"]),
        (
            [
                *(RULE, PORT, "routers.app.service=app@docker", "routers.app.tls.certresolver=le"),
                *("routers.admin.rule=Host(`b.test`)", "routers.admin.service=admin"),
                "services.admin.loadbalancer.server.port=9000",
            ],
            ["a.test 8080", "b.test 9000"],
        ),
        (
            [
                *(RULE, PORT, "routers.plain.rule=Host(`a.test`)", "routers.plain.entrypoints=web"),
                *("routers.plain.middlewares=up", "middlewares.up.redirectscheme.scheme=https"),
            ],
            ["a.test 8080"],
        ),
    ],
)
def test_the_printed_line_serves_what_the_labels_describe(
    labels: list[str], routes: list[str]
) -> None:
    text = web(labelled(*labels))
    assert served(text) == [], "labels are never obeyed"
    [found] = advice(text)
    assert "lose" not in found.message
    line = found.instead[found.instead.index("x-stack:") :]
    followed = web(labelled(*labels), line)
    assert served(followed) == routes
    assert advice(followed) == []
    assert Severity.ERROR not in {one.severity for one in look(followed)}


def test_labels_of_the_service_are_translated_too() -> None:
    [found] = advice(web(f"deploy: {{{labelled(RULE, PORT)}}}"))
    assert found.path == "services.web.deploy.labels"
    assert found.instead.endswith('x-stack: {http: "a.test:8080"}')


def test_without_a_label_the_port_is_the_lowest_or_is_called_a_guess() -> None:
    [found] = advice(web(labelled(RULE), "expose: [9000, 3000]"))
    assert '"a.test:3000"' in found.instead
    assert "if the container listens" not in found.message
    [found] = advice(web(labelled(RULE)))
    assert "if the container listens on port 80" in found.message


@pytest.mark.parametrize(
    ("labels", "lost"),
    [
        (
            ["routers.app.middlewares=auth@docker, sso@file", "middlewares.auth.basicauth.users=a"],
            "the middleware auth (basicauth), the middleware sso@file",
        ),
        (STRIP, "the middleware strip (stripprefix)"),
        (
            [API, STRIP[0], "middlewares.strip.stripprefix.prefixes=/api/v1,/api"],
            "the middleware strip (stripprefix)",
        ),
        (["routers.app.entrypoints=vpn"], "the limit of app to entrypoints=vpn"),
        (["routers.app.tls.options=clients@file"], "the setting tls.options"),
        (["services.app.loadbalancer.sticky.cookie=true"], "the setting loadbalancer.sticky"),
        (["routers.admin.rule=Host(`a.test`) && ClientIP(`10.0.0.1`)"], "the router admin"),
    ],
)
def test_what_the_line_would_lose_is_named(labels: list[str], lost: str) -> None:
    [found] = advice(web(labelled(*([] if API in labels else [RULE]), PORT, *labels)))
    assert f"would lose {lost}" in found.message


@pytest.mark.parametrize(
    "setting",
    [
        "command: [--entryPoints.websecure.http.middlewares=sso@file]",
        "environment: {TRAEFIK_ENTRYPOINTS_WEBSECURE_HTTP_MIDDLEWARES: sso@file}",
    ],
)
def test_a_middleware_of_an_entry_point_is_named(setting: str) -> None:
    [found] = advice(web(labelled(RULE, PORT), top="") + f"  proxy: {{image: traefik, {setting}}}")
    assert "would lose the middleware sso@file" in found.message


@pytest.mark.parametrize(
    "labels",
    [
        ["routers.app.rule=Host(`a.test`) || Host(`b.test`) && PathPrefix(`/v1`)"],
        ["routers.app.rule=Host(`a.test`) && !PathPrefix(`/admin`)"],
        ["routers.app.rule=Host(`a.test`) && PathPrefix(`/a/b/c/d`)"],
        ["routers.app.rule=HostRegexp(`.+`)"],
        ["routers.app.rule=Host(`localhost`)"],
        ["routers.app.rule=PathPrefix(`/api`)"],
        [RULE, "routers.app.service=api@internal"],
    ],
)
def test_a_rule_without_an_equivalent_gets_no_line(labels: list[str]) -> None:
    assert advice(web(labelled(*labels, PORT))) == []
