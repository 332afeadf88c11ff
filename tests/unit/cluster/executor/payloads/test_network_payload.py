from typing import Any

from cluster.executor.payloads.network_payload import (
    further_endpoints,
    join_first,
    network_request,
)
from cluster.model.ids import ClusterId
from cluster.model.networks.dns_search import EngineResolver
from cluster.model.services.service import NetworkAttachmentConfig
from tests.unit.cluster.executor.payloads.joined_networks import FRONT, INGRESS, PLAIN
from tests.unit.cluster.executor.tasks import a_task


def test_the_address_is_an_option_of_the_endpoint() -> None:
    payload: dict[str, Any] = {"HostConfig": {"NetworkMode": "bridge"}}
    join_first(payload, [FRONT, INGRESS], PLAIN)
    assert payload["HostConfig"] == {"NetworkMode": "front", "Dns": ["10.0.1.1"]}
    assert payload["NetworkingConfig"] == {
        "EndpointsConfig": {"front": {"DriverOpts": {"stackyard.address": "10.0.1.3/24"}}}
    }


def test_the_ingress_network_is_the_default_route_and_has_no_resolver() -> None:
    payload: dict[str, Any] = {"HostConfig": {}}
    join_first(payload, [INGRESS], PLAIN)
    (settings,) = payload["NetworkingConfig"]["EndpointsConfig"].values()
    assert settings["DriverOpts"] == {
        "stackyard.address": "10.255.0.9/16",
        "stackyard.gateway": "1",
    }
    assert "Dns" not in payload["HostConfig"]


def test_the_engines_bridge_can_be_joined_beside_cluster_networks() -> None:
    targets = ("bridge", FRONT.network.id)
    task = a_task(networks=tuple(NetworkAttachmentConfig(target=target) for target in targets))
    assert further_endpoints(task, [FRONT]) == {"bridge": {}}
    assert further_endpoints(task, [FRONT, INGRESS]) == {
        "ingress": {"DriverOpts": {"stackyard.address": "10.255.0.9/16", "stackyard.gateway": "1"}},
        "bridge": {},
    }
    assert further_endpoints(task, []) == {}, "the container is made in it"


def test_resolvers_of_the_service_follow_those_of_the_networks() -> None:
    payload: dict[str, Any] = {"HostConfig": {"Dns": ["192.0.2.53"]}}
    join_first(payload, [FRONT], PLAIN)
    assert payload["HostConfig"]["Dns"] == ["10.0.1.1", "192.0.2.53"]


def test_a_search_domain_is_added_if_the_host_sets_ndots() -> None:
    payload: dict[str, Any] = {"HostConfig": {}}
    join_first(payload, [FRONT], EngineResolver(search=("corp.example",), options=("ndots:5",)))
    assert payload["HostConfig"]["DnsSearch"] == ["stackyard.internal", "corp.example"]


def test_the_engines_network_refers_to_that_of_the_cluster() -> None:
    request = network_request(FRONT.network, ClusterId("c"))
    assert request["Driver"] == "stackyard"
    assert request["IPAM"] == {"Driver": "null"}
    assert request["Options"] == {"stackyard.network": "id-front"}
