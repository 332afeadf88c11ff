"""A new port that a host's firewall closes is refused for every client, and nothing else is."""

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from cluster.agent.port_lookup import PortLookup
from cluster.errors import Unavailable
from cluster.model.messages.closed_ports import FEATURE, PortsOrder
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL, PUBLIC_PORTS_LABEL
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.support.builders import make_node

OF_SHOP = {"com.docker.compose.project": "shop"}


@dataclass
class Host:
    """The engine and the network process of a host whose ufw closes all but the `allowed` ports."""

    allowed: set[str] = field(default_factory=set)
    has_network_process: bool = True
    bindings: dict[str, Any] | None = None  # of a container of the Compose project
    volumes: list[Any] = field(default_factory=list)
    events: list[Any] = field(default_factory=list)
    orders: int = 0

    async def closed_ports(self, order: PortsOrder) -> dict[str, str]:
        self.orders += 1
        if not self.has_network_process:
            raise Unavailable("it does not run")
        return {port: "ufw" for port in order.ports if port not in self.allowed}

    async def list_containers(self, filters: dict[str, list[str]]) -> list[Any]:
        is_asked = filters == {"label": ["com.docker.compose.project=shop"]}
        return [{"Id": "old"}] if is_asked and self.bindings is not None else []

    async def inspect(self, _container: str) -> Any:
        return {"HostConfig": {"PortBindings": self.bindings}}

    async def list_volumes(self) -> list[Any]:
        return self.volumes

    async def past_events(self, _since_s: float) -> list[Any]:
        return self.events


@pytest.fixture
def host() -> Host:
    return Host()


@pytest.fixture
async def api(tmp_path: Path, host: Any) -> AsyncIterator[HeaderClient]:
    """A cluster in which only h1 answers; the others would close all ports if they were asked."""
    node = MemoryNode()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        assert node.memory is not None
        closed: Any = Host()
        for one, answering in (
            (make_node("h1", features=[FEATURE]), host),
            (make_node("down", features=[FEATURE], state="down"), closed),
            (make_node("older"), closed),
            (make_node("silent", features=[FEATURE]), None),
        ):
            await node.memory.update(lambda tx, one=one: tx.create(one))
            if answering is not None:
                node.port_lookups[one.id] = PortLookup(answering, answering).respond
        yield client


def spec(*published: int, name: str = "web", target: int = 8000, **more: Any) -> dict[str, Any]:
    mode = more.get("mode", "ingress")
    ports = [{"TargetPort": target, "PublishedPort": one, "PublishMode": mode} for one in published]
    return {
        "Name": f"shop_{name}",
        "Labels": {NAMESPACE_LABEL: "shop", **more.get("labels", {})},
        "TaskTemplate": {"ContainerSpec": {"Image": more.get("image", "web")}},
        "EndpointSpec": {"Ports": ports},
    }


def with_setting(**setting: object) -> dict[str, Any]:
    ports = [{"target": 8000, "published": 8080, **setting}]
    return spec(8080, labels={EXTENSION_LABEL: json.dumps({"ports": ports})})


async def refused(api: HeaderClient, path: str, body: Any) -> list[str]:
    """Send a change, and return the names of the ports for which it is refused."""
    status, answer = await api("POST", path, body)
    losses = answer.get("Losses", [])
    assert (status >= 400) == bool(losses), answer
    assert all(one["Kind"] == "port" for one in losses)
    return [one["Name"] for one in losses]


async def update(api: HeaderClient, wanted: Any) -> list[str]:
    _, found = await api("GET", f"/services/{wanted['Name']}")
    path = f"/services/{found['ID']}/update?version={found['Version']['Index']}"
    return await refused(api, path, wanted)


@pytest.mark.parametrize("mode", ["ingress", "host"])
async def test_a_closed_port_is_refused_until_its_rule_is_added(api, host, mode) -> None:
    _, answer = await api("POST", "/services/create", spec(8080, mode=mode))
    assert "on h1: ufw allow 8080/tcp" in answer["message"]
    assert await api("GET", "/services") == (200, [])
    host.allowed.add("8080/tcp")
    assert await refused(api, "/services/create", spec(8080, mode=mode)) == []


async def test_a_number_that_the_cluster_chooses_is_refused_too(api) -> None:
    _, answer = await api("POST", "/services/create", spec(0))
    assert "ufw allow 30000/tcp" in answer["message"]
    assert await refused(api, "/services/create?accept=8000", spec(0)) == []


async def test_a_trial_lists_the_ports_for_which_the_deployment_is_refused(api) -> None:
    body = {"Services": [{"Spec": spec(8080, 8081)}]}
    _, tried = await api("POST", "/stacks/shop/try", body)
    assert [one["Loss"]["Name"] for one in tried["Refusals"]] == ["8080", "8081"]
    assert await refused(api, "/stacks/shop/deploy", body) == ["8080", "8081"]
    assert await refused(api, "/stacks/shop/deploy?accept=8080", body) == ["8081"]
    assert await refused(api, "/stacks/shop/deploy?acceptDataLoss=port", body) == ["8080", "8081"]


async def test_only_the_new_port_of_a_running_service_is_asked_about(api, host) -> None:
    assert await refused(api, "/services/create?accept=8080", spec(8080)) == []
    host.orders = 0
    assert await update(api, spec(8080, image="web:2")) == []
    assert host.orders == 0
    assert await update(api, spec(8080, 8081)) == ["8081"]


@pytest.mark.parametrize(
    "wanted",
    [
        spec(),
        spec(80, 443),
        spec(8080, labels={PUBLIC_PORTS_LABEL: "8080"}),
        with_setting(host_ips=["0.0.0.0"]),
        with_setting(host_ips=["127.0.0.1"]),
        with_setting(host_ips=["127.0.0.1"], allow=["cluster"]),
        spec(5432, target=5432, image="postgres"),
    ],
)
async def test_no_node_is_asked_about_a_port_that_is_settled(api, host, wanted) -> None:
    assert await refused(api, "/services/create", wanted) == []
    assert host.orders == 0


@pytest.mark.with_features
async def test_the_port_of_a_one_off_task_is_judged_as_that_of_a_service(api, host) -> None:
    runs = "/stackyard/runs?ports=1"
    body = {"Services": [{"Spec": spec(8080)}]}
    assert await refused(api, runs, body) == ["8080"]
    assert await api("GET", "/tasks") == (200, [])
    assert await refused(api, runs, {"Services": [{"Spec": with_setting(host_ips=["::1"])}]}) == []
    assert await refused(api, "/stackyard/runs", body) == [], "it publishes nothing"
    _, made = await api("POST", f"{runs}&accept=8080", body)
    assert (await api("DELETE", f"/stackyard/runs/{made['ID']}"))[0] == 204


async def test_a_node_that_cannot_read_its_firewall_blocks_nothing(api, host) -> None:
    host.has_network_process = False
    assert await refused(api, "/services/create", spec(8080)) == []


async def test_only_what_compose_serves_to_everybody_is_not_new(api, host) -> None:
    host.bindings = {
        "8000/tcp": [
            {"HostIp": "", "HostPort": "8080"},
            {"HostIp": "127.0.0.1", "HostPort": "8081"},
        ]
    }
    assert await refused(api, "/services/create", spec(8080, 8081, 8082)) == ["8081", "8082"]


@pytest.mark.parametrize(
    ("trace", "left"),
    [("volumes", {"Labels": OF_SHOP}), ("events", {"Actor": {"Attributes": OF_SHOP}})],
)
async def test_the_stack_that_follows_compose_down_keeps_its_ports(api, host, trace, left) -> None:
    getattr(host, trace).append(left)
    assert await refused(api, "/stacks/shop/deploy", {"Services": [{"Spec": spec(8080)}]}) == []
    assert await refused(api, "/services/create", spec(9090, name="admin")) == ["9090"]
