"""A container in the ingress network shows a front proxy its own network and its ports."""

from typing import Any

from cluster.executor.payloads.front_payload import show_to_front_proxy
from cluster.executor.payloads.network_payload import JoinedNetwork
from tools.support.builders import make_service, make_task

ROUTED = {"traefik.enable": "true"}
LABEL = "traefik.docker.network"


def request(labels: dict[str, str], *networks: str) -> dict[str, Any]:
    task = make_task("t", make_service("web", networks=networks, ingress_ports=[80]))
    joined = [JoinedNetwork(None, None, one == "ingress", one) for one in (*networks, "ingress")]
    payload = {"Labels": dict(labels)}
    show_to_front_proxy(payload, task, joined)
    return payload


def test_the_only_own_network_and_the_ports_are_named() -> None:
    expected = {"Labels": ROUTED | {LABEL: "proxy"}, "ExposedPorts": {"80/tcp": {}}}
    assert request(ROUTED, "proxy") == expected


def test_the_choice_of_the_user_or_of_the_proxy_stands() -> None:
    assert request({LABEL: "other"}, "proxy")["Labels"] == {LABEL: "other"}
    assert request(ROUTED, "proxy", "back")["Labels"] == ROUTED


def test_a_container_without_routes_is_unchanged() -> None:
    assert request({}, "proxy") == {"Labels": {}}
