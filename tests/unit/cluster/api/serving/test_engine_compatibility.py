"""Requests for API 1.44 or newer are translated for an older engine, or refused."""

import json
from typing import Any

import pytest

from cluster.api.serving.engine_compatibility import body_for, check_parameters, split_endpoints
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument
from stack.engine_api.well_known import PAGE_HEADER
from tests.unit.cluster.api.api_client import Client

V41, V44, V50 = ApiVersion(1, 41), ApiVersion(1, 44), ApiVersion(1, 50)
MAC = "02:42:ac:11:00:99"
CREATE = "/containers/create"


def translated(engine: ApiVersion, path: str, tree: Any) -> Any:
    return json.loads(body_for(engine, path, json.dumps(tree).encode()))


def test_a_mac_address_moves_from_the_endpoint_to_the_container() -> None:
    tree = {"NetworkingConfig": {"EndpointsConfig": {"bridge": {"MacAddress": MAC}}}}
    assert translated(V41, CREATE, tree) == {**tree, "MacAddress": MAC}
    assert translated(V44, CREATE, tree) == tree
    own = {**tree, "MacAddress": "02:42:ac:11:00:01"}
    assert translated(V41, CREATE, own) == own


@pytest.mark.parametrize(
    "tree",
    [
        {},
        {"NetworkingConfig": None, "HostConfig": {"Annotations": None, "Mounts": None}},
        {"NetworkingConfig": {"EndpointsConfig": {"a": None, "b": {"MacAddress": ""}}}},
        {"NetworkingConfig": [1], "HostConfig": "x", "Healthcheck": {"StartInterval": 0}},
    ],
)
def test_a_body_without_newer_members_is_unchanged(tree: Any) -> None:
    body = json.dumps(tree, indent=3).encode()
    assert body_for(V41, CREATE, body) is body


@pytest.mark.parametrize("body", [b"", b"{", b"[]", b"[" * 100_000])
def test_invalid_json_is_passed_to_the_engine(body: bytes) -> None:
    assert body_for(V41, CREATE, body) is body
    assert body_for(V41, "/networks/create", body) is body


def test_older_engines_check_for_duplicate_network_names() -> None:
    assert translated(V41, "/networks/create", {"Name": "a"}) == {
        "Name": "a",
        "CheckDuplicate": True,
    }
    assert translated(V44, "/networks/create", {"Name": "a"}) == {"Name": "a"}


@pytest.mark.parametrize(
    ("tree", "place", "since"),
    [
        ({"HostConfig": {"Annotations": {"a": "b"}}}, "HostConfig.Annotations", "1.43"),
        ({"Healthcheck": {"StartInterval": 5}}, "Healthcheck.StartInterval", "1.44"),
        (
            {"HostConfig": {"Mounts": [{}, {"BindOptions": {"ReadOnlyForceRecursive": True}}]}},
            "HostConfig.Mounts.BindOptions.ReadOnlyForceRecursive",
            "1.44",
        ),
    ],
)
def test_members_that_an_older_engine_would_ignore_are_rejected(
    tree: Any, place: str, since: str
) -> None:
    with pytest.raises(InvalidArgument) as caught:
        translated(V41, CREATE, tree)
    assert str(caught.value) == (
        f"{place}: needs an engine with API version {since}, and the local Docker Engine serves "
        "1.41: leave it out, or upgrade the engine"
    )
    assert translated(V44, CREATE, tree) == tree


def test_an_older_engine_gets_only_the_network_of_the_network_mode() -> None:
    endpoints = {"a": {"Aliases": ["x"]}, "b": None, "c": {}}
    tree = {"HostConfig": {"NetworkMode": "b"}, "NetworkingConfig": {"EndpointsConfig": endpoints}}
    body = json.dumps(tree).encode()
    one, others = split_endpoints(V41, body)
    assert json.loads(one)["NetworkingConfig"]["EndpointsConfig"] == {"b": None}
    assert others == {"a": {"Aliases": ["x"]}, "c": {}}
    assert split_endpoints(V44, body) == (body, {})
    alone = json.dumps({"NetworkingConfig": {"EndpointsConfig": {"a": {}}}}).encode()
    for untouched in (alone, b"{}", b"["):
        assert split_endpoints(V41, untouched) == (untouched, {})


def test_parameters_that_an_older_engine_would_ignore_are_rejected() -> None:
    with pytest.raises(InvalidArgument, match="platforms: needs an engine"):
        check_parameters(V44, "DELETE", "/images/a/b", {"platforms": "{}"})
    with pytest.raises(InvalidArgument, match="signal: needs an engine"):
        check_parameters(V41, "POST", "/containers/a/stop", {"signal": "HUP"})
    check_parameters(V50, "DELETE", "/images/a/b", {"platforms": "{}"})
    check_parameters(V41, "DELETE", "/images/a/b", {"force": "1"})
    check_parameters(V41, "POST", "/containers/a/stop", {"signal": ""})
    check_parameters(V41, "POST", "/containers/a/kill", {"signal": "HUP"})


async def test_requests_are_translated_on_their_way_to_an_older_engine(with_engine: Client) -> None:
    """The engine serves 1.41, and answers with what it was asked."""
    tree = {"NetworkingConfig": {"EndpointsConfig": {"bridge": {"MacAddress": MAC}}}}
    for version, added in (("/v1.44", {"MacAddress": MAC}), ("/v1.41", {}), ("", {})):
        status, content = await with_engine("POST", f"{version}{CREATE}", tree)
        line, _, body = content.partition(b"create ")
        assert (status, line) == (299, f"POST {version and '/v1.41'}/containers/".encode())
        assert json.loads(body) == {**tree, **added}
    answer = await with_engine("DELETE", "/v1.50/images/a", platforms="{}")
    assert answer[0] == 400
    assert answer[1]["message"].startswith("platforms: needs an engine")


async def test_the_dashboard_cannot_create_a_container_on_an_older_engine(
    with_engine: Client,
) -> None:
    endpoints = {"EndpointsConfig": {"one": {}, "two": {}}}
    async with with_engine.session.post(
        f"http://d/v1.45{CREATE}",
        json={"Image": "busybox", "NetworkingConfig": endpoints},
        headers={PAGE_HEADER: "1"},
    ) as answer:
        assert (answer.status, "the dashboard may not" in await answer.text()) == (403, True)
