"""Requests that are passed on to an engine, which returns what it received."""

import asyncio
import json
import os
from collections.abc import AsyncIterator

import aiohttp
import pytest
from yarl import URL

from stack.version import package_version
from tests.compat.memory_node import MANAGER_ID
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.api.golden_files import golden


async def test_version_and_info_are_those_of_the_engine_with_our_additions(
    with_engine: Client,
) -> None:
    _, version = await with_engine("GET", "/version")
    assert (version["ApiVersion"], version["MinAPIVersion"]) == ("1.44", "1.24")
    assert version["Components"][0]["Details"]["MinAPIVersion"] == "1.24"
    assert version["Components"][1] == {
        "Name": "stackd", "Version": package_version(), "Details": {}
    }  # fmt: skip
    await with_engine("POST", "/swarm/init", golden("swarm-init-request"))
    _, info = await with_engine("GET", "/v1.41/info")
    assert info["Name"] == "vm"
    assert info["Plugins"]["Network"] == ["bridge", "overlay"]
    swarm = info["Swarm"]
    assert (swarm["NodeID"], swarm["Nodes"], swarm["Managers"]) == (MANAGER_ID, 1, 1)
    assert swarm["RemoteManagers"] == [{"NodeID": MANAGER_ID, "Addr": "127.0.0.1:2377"}]
    assert "JoinTokens" not in swarm["Cluster"]


async def test_other_requests_are_passed_on_unchanged(with_engine: Client) -> None:
    body = os.urandom(1_000_000)
    async with with_engine.session.put(
        URL("http://d/v1.24/containers/a%2Fb/archive?path=%2Fx", encoded=True),
        data=body,
        headers={"X-Sent": "s", "Expect": "100-continue"},
    ) as answer:
        assert answer.status == 299
        assert answer.headers["X-Seen"] == "s"
        assert answer.headers["Content-Encoding"] == "gzip"
        assert answer.headers["Api-Version"] == "1.44"
        content = await answer.read()
    assert content == b"PUT /v1.30/containers/a%2Fb/archive?path=%2Fx " + body


async def test_a_stream_of_unknown_length_is_passed_on(with_engine: Client) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        for number in range(100):
            yield b"%d," % number
            await asyncio.sleep(0)

    async with with_engine.session.post("http://d/build", data=pieces()) as answer:
        content = await answer.read()
    assert content == b"POST /build " + b"".join(b"%d," % number for number in range(100))


async def test_a_disconnected_client_ends_the_stream(with_engine: Client) -> None:
    async with with_engine.session.get("http://d/events") as answer:
        assert await answer.content.readany() == b"first\n"
        answer.close()
    # The engine ends the stream once its client has disconnected.
    async with asyncio.timeout(60):
        while (await with_engine("GET", "/streams"))[1] != b"0":
            await asyncio.sleep(0.01)


async def test_an_interrupted_response_does_not_look_complete(with_engine: Client) -> None:
    with pytest.raises(aiohttp.ClientError):
        await with_engine("GET", "/broken")


async def test_the_task_filter_is_translated(with_engine: Client) -> None:
    path, wanted = "/v1.41/containers/json", {"name": {"a": True}, "is-task": ["true"]}
    _, content = await with_engine("GET", path, filters=json.dumps(wanted), all="1", limit="2")
    asked = URL(content[0]["Id"])
    filters = json.loads(asked.query["filters"])
    assert filters == {"name": ["a"], "label": ["com.docker.swarm.task.id"]}
    assert (asked.query["all"], asked.query["limit"]) == ("1", "2")


async def test_the_task_filter_selects_plain_containers(with_engine: Client) -> None:
    wanted = json.dumps({"is-task": {"false": True}})
    _, content = await with_engine("GET", "/containers/json", filters=wanted, limit="3")
    assert [container["Id"] for container in content[1:]] == ["a", "b"]
    assert "limit" not in URL(content[0]["Id"]).query
    for limit in ("²", "9" * 5000):
        status, content = await with_engine("GET", "/containers/json", filters=wanted, limit=limit)
        assert (status, len(content)) == (200, 4)


async def test_a_local_network_is_created_by_the_engine(with_engine: Client) -> None:
    await with_engine("POST", "/swarm/init", golden("swarm-init-request"))
    local = {"Name": "b", "Driver": "bridge"}
    status, content = await with_engine("POST", "/networks/create", local)
    assert (status, content) == (299, b"POST /networks/create " + json.dumps(local).encode())
    overlay = {"Name": "o", "Driver": "overlay"}
    assert (await with_engine("POST", "/networks/create", overlay))[0] == 201
    _, networks = await with_engine("GET", "/networks")
    assert [n["Name"] for n in networks] == ["o", "ingress", "bridge"]
    assert (await with_engine("DELETE", "/networks/o"))[0] == 204


async def test_disconnecting_a_container_that_is_not_connected_is_an_error(
    with_engine: Client,
) -> None:
    await with_engine("POST", "/swarm/init", golden("swarm-init-request"))
    await with_engine("POST", "/networks/create", {"Name": "o", "Driver": "overlay"})
    answer = await with_engine("POST", "/networks/o/disconnect", {"Container": "plain"})
    assert answer == (400, {"message": "container plain is not connected to network o"})
    for path, container in (("/networks/o", "gone"), ("/networks/bridge", "plain")):
        body = {"Container": container}
        assert (await with_engine("POST", f"{path}/disconnect", body))[0] == 299


@pytest.mark.parametrize("moment", ["x", "-1h", "9" * 400, "9" * 400 + "h"])
async def test_an_invalid_time_for_pruning_networks_is_rejected(
    with_engine: Client, moment: str
) -> None:
    await with_engine("POST", "/swarm/init", golden("swarm-init-request"))
    filters = json.dumps({"until": [moment]})
    status, content = await with_engine("POST", "/networks/prune", filters=filters)
    assert (status, content["message"][:16]) == (400, "filters: until: ")


@pytest.mark.parametrize(
    "body",
    [
        {"HostConfig": []},
        {"HostConfig": {"NetworkMode": 1}},
        {"NetworkingConfig": {"EndpointsConfig": ["o"]}},
        {"NetworkingConfig": {"EndpointsConfig": {"o": "x"}}},
        {"NetworkingConfig": {"EndpointsConfig": {"o": {"IPAMConfig": "x"}}}},
        {"EndpointConfig": {"DriverOpts": "x"}},
    ],
)
@pytest.mark.parametrize("path", ["/containers/create", "/networks/o/connect"])
async def test_invalid_requests_about_containers_are_left_to_the_engine(
    with_engine: Client, path: str, body: dict[str, object]
) -> None:
    await with_engine("POST", "/swarm/init", golden("swarm-init-request"))
    answer = await with_engine("POST", path, body)
    assert answer == (299, f"POST {path} {json.dumps(body)}".encode())


async def test_the_version_of_an_upgraded_engine_is_noticed(
    with_engine: Client, engine_says: dict[str, str]
) -> None:
    async def newest() -> str:
        async with with_engine.session.get("http://d/_ping") as answer:
            return answer.headers["Api-Version"]

    assert await with_engine("GET", "/v1.47/nosuch") == (299, b"GET /v1.41/nosuch ")
    engine_says["ApiVersion"] = "1.47"
    assert await newest() == "1.44"
    await with_engine("GET", "/v1.41/nosuch")  # the response has the new version
    assert await newest() == "1.47"
    assert await with_engine("GET", "/v1.47/nosuch") == (299, b"GET /v1.47/nosuch ")
    assert await with_engine("GET", "/v1.48/nosuch") == (299, b"GET /v1.47/nosuch ")
