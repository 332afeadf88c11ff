"""The defaults of a route in the table, and which requests have an effect."""

import re

import pytest

from cluster.api.routing import NOT_AUDITED, Route, RouteTable, _compiled
from tests.support.all_routes import ROUTES
from tests.unit.cluster.api.route_handler import handler


def test_a_new_route_is_closed_to_deploy_tokens_by_default() -> None:
    new = Route("GET", "/things/{id}", handler)
    opened = Route("GET", "/stones/{id}", handler, tokens="stack")
    table = RouteTable((new, opened))
    match = table.find("GET", "/things/one")
    assert match is not None
    assert (match.route, match.parameters) == (new, {"id": "one"})
    assert table.find_for_token("GET", "/things/one") is None
    assert table.find_for_token("GET", "/stones/one") is not None


def test_a_request_compiles_no_pattern_that_cannot_match() -> None:
    before = _compiled.cache_info().misses
    table = RouteTable(Route("GET", f"/pebbles/{number}/{{id}}", handler) for number in range(9))
    assert table.find("GET", "/pebbles/7/one") is not None
    assert _compiled.cache_info().misses == before + 1


@pytest.mark.with_features
def test_the_start_of_each_pattern_is_plain_text() -> None:
    for route in ROUTES.routes:
        assert re.fullmatch(r"[\w/-]+(/\?|\{.*)?", route.pattern), route.pattern


def test_a_route_that_writes_must_name_its_audit_action() -> None:
    with pytest.raises(AssertionError, match="POST /things: name its action"):
        RouteTable((Route("POST", "/things", handler),))
    assert Route("POST", "/things", handler, audit="thing create").action({}) == "thing create"
    assert Route("POST", "/things", handler, audit=NOT_AUDITED).action({}) == "POST /things"
    assert Route("GET", "/things", handler).action({}) == "GET /things"


def test_a_route_with_an_audit_action_is_not_for_read_only_tokens() -> None:
    with pytest.raises(AssertionError, match="GET /things: does more than look"):
        RouteTable((Route("GET", "/things", handler, audit="thing save", dashboard="look"),))


@pytest.mark.with_features
def test_some_requests_have_an_effect_although_their_method_reads() -> None:
    found = {
        f"{r.method} {r.pattern}" for r in ROUTES.routes if r.effect({"sizes": "1"}) is not None
    }
    assert {name for name in found if name.startswith(("GET", "HEAD"))} == {
        "GET /containers/{id}/archive",
        "HEAD /containers/{id}/archive",
        "GET /containers/{id}/attach/ws",
        "GET /containers/{id}/export",
        "GET /distribution/{image}/json",  # the engine calls the registry that it names
        "GET /stackyard/digests",  # as it does for these images
        "GET /stackyard/elsewhere/generations",  # runs restic against the destination
        "GET /stackyard/volumes",  # with sizes, for which all nodes count their files
        "GET /stackyard/volumes/{name}/archive",
        "GET /stackyard/volumes/{name}/restore-to/{target}",  # may run restic
        "GET /stackyard/elsewhere/restore",  # as do these two
        "GET /stackyard/stack-restores/{name}",
        "GET /swarm",  # an entry in the audit log
        "GET /swarm/unlockkey",
    }
    assert not ROUTES.has_effect("GET", "/stackyard/volumes", {})


@pytest.mark.parametrize(
    ("path", "has_effect"),
    [
        ("/images/json", False),
        ("/images/registry.example:5000/shop/web:1/json", False),
        ("/images/busybox/history", False),
        ("/volumes", False),
        ("/volumes/shop_data", False),
        ("/plugins/store/json", False),
        ("/images/busybox/get", True),
        ("/images/get", True),
        ("/images/search", True),
        ("/plugins/privileges", True),
        ("/system/df", True),
        ("/debug/pprof/profile", True),
        ("/containers/own/%61rchive", True),  # which only the engine decodes
        ("/volumes/..%2Fimages%2Fget", True),
        ("/build", True),
    ],
)
def test_requests_to_the_engine_have_an_effect_unless_they_are_known_to_read(
    path: str, has_effect: bool
) -> None:
    assert ROUTES.has_effect("GET", path, {}) is has_effect
    assert ROUTES.has_effect("HEAD", path, {}) is has_effect
    assert ROUTES.has_effect("POST", path, {})


def test_unknown_paths_below_cluster_routes_belong_to_the_cluster() -> None:
    words = {path for route in ROUTES.routes for path in [f"/{route.pattern.split('/')[1]}"]}
    assert {word for word in words if ROUTES.is_cluster_path(f"{word}/unknown")} == {
        "/swarm", "/stackyard", "/nodes", "/services", "/tasks", "/secrets", "/configs", "/stacks"
    }  # fmt: skip
    assert ROUTES.is_cluster_path("/services")
    assert not ROUTES.is_cluster_path("/servicesx")
    assert not ROUTES.is_cluster_path("services")
    assert not ROUTES.is_cluster_path("")


def test_reads_and_network_lookups_wait_for_the_current_state() -> None:
    waiting = {f"{route.method} {route.pattern}" for route in ROUTES.routes if route.reads_cluster}
    assert {"GET /services", "GET /swarm", "POST /networks/create"} <= waiting
    assert not {"POST /services/create", "GET /info", "GET /events", "GET /_ping"} & waiting
