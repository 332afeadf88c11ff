"""A container in the ingress network shows a front proxy its own network and its ports."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.executor.payloads.front_payload import name_network, name_role, needs_ports, with_ports
from cluster.executor.payloads.network_payload import JoinedNetwork
from cluster.model.tasks.task import Task
from stack.engine_api.companions import ROLE_LABEL
from stack.engine_api.front_proxies import EXPOSE_LABEL
from stack.engine_api.previews import PREVIEW_LABEL
from tools.support.builders import make_service, make_task

ROUTED = {"traefik.enable": "true"}
LABEL = "traefik.docker.network"


def request(labels: dict[str, str], *networks: str) -> dict[str, Any]:
    task = make_task("t", make_service("web", networks=networks, ingress_ports=[80]))
    joined = [JoinedNetwork(None, None, one == "ingress", one) for one in (*networks, "ingress")]
    payload = {"Labels": dict(labels)}
    name_network(payload, task, joined)
    return payload


def test_the_only_own_network_is_named() -> None:
    expected = {"Labels": ROUTED | {LABEL: "proxy"}}
    assert request(ROUTED, "proxy") == expected


def test_the_choice_of_the_user_or_of_the_proxy_stands() -> None:
    assert request({LABEL: "other"}, "proxy")["Labels"] == {LABEL: "other"}
    assert request(ROUTED, "proxy", "back")["Labels"] == ROUTED


def test_a_container_without_routes_is_unchanged() -> None:
    assert request({}, "proxy") == {"Labels": {}}
    assert not needs_ports({"Labels": {"traefik.enable": "false"}})


OWN = "traefik.http.services.own.loadBalancer"
DEFAULT = "traefik.http.services.web.loadbalancer.server.port"


@pytest.mark.parametrize(
    ("labels", "added"),
    [
        (ROUTED, {DEFAULT: "443"}),
        (ROUTED | {EXPOSE_LABEL: "9000 80-82/tcp x"}, {DEFAULT: "80"}),
        ({f"{OWN}.sticky.cookie": "true"}, {f"{OWN}.server.port": "443"}),
        ({f"{OWN}.server.Port": "1"}, {}),
        ({f"{OWN}.server.url": "http://a"}, {}),
        ({"traefik.tcp.routers.a.rule": "x"}, {DEFAULT.replace("http", "tcp"): "443"}),
    ],
)
def test_traefik_gets_the_lowest_port_unless_one_is_named(
    labels: dict[str, str], added: dict[str, str]
) -> None:
    task = make_task("t", make_service("web", ingress_ports=[1000]))
    image = {"ExposedPorts": {"443/tcp": {}}}
    assert with_ports({"Labels": labels}, task, image)["Labels"] == labels | added


def test_caddy_docker_proxy_is_told_the_only_own_network_too() -> None:
    assert request({"caddy": "a.test"}, "proxy")["Labels"]["caddy_ingress_network"] == "proxy"


def test_only_the_serving_container_gets_the_labels_that_a_companion_looks_for() -> None:
    def labels_of(task: Task) -> dict[str, str]:
        payload: dict[str, Any] = {"Labels": {}}
        name_role(payload, task)
        return payload["Labels"]

    plain = make_task("t", make_service("front", networks=["proxy"]))
    named = replace(plain, service_labels={ROLE_LABEL: "nginx"})
    assert labels_of(named)["com.github.nginx-proxy.nginx"] == "true"
    assert not labels_of(plain)
    assert not labels_of(replace(named, service_labels={ROLE_LABEL: "nginx", PREVIEW_LABEL: "1"}))
    assert not labels_of(
        replace(named, spec=make_service("a", networks=["none"]).spec.task_template)
    )
