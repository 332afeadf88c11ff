"""Published ports with settings that Docker's client cannot send."""

import json
from typing import Any

import pytest

from stack.compose.types import (
    Port,
)
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import ComposeError
from tests.unit.stack.translate.translated import label, translate


def port(**settings: Any) -> Port:
    return Port(**{"target": 80, "published": 8080, "mode": "host", **settings})


def test_addresses_of_ports_are_in_the_label() -> None:
    made = translate(ports=(port(host_ip="127.0.0.1"), port(host_ip="10.0.0.1")))
    assert made["EndpointSpec"]["Ports"] == [
        {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}
    ]
    assert json.loads(made["Labels"][EXTENSION_LABEL]) == {
        "ports": [
            {
                "target": 80,
                "published": 8080,
                "protocol": "tcp",
                "host_ips": ["127.0.0.1", "10.0.0.1"],
            }
        ]
    }


def test_a_port_on_all_addresses_needs_no_label() -> None:
    assert label(ports=(port(),)) is None
    assert label(ports=(port(host_ip="127.0.0.1"), port())) is None


@pytest.mark.parametrize(
    ("unspecified", "kept"), [("0.0.0.0", ["::1", "0.0.0.0"]), ("::", ["127.0.0.1", "::"])]
)
def test_an_unspecified_address_stands_for_its_version(unspecified: str, kept: list[str]) -> None:
    made = translate(ports=tuple(port(host_ip=a) for a in ("127.0.0.1", "::1", unspecified)))
    assert json.loads(made["Labels"][EXTENSION_LABEL])["ports"][0]["host_ips"] == kept


def test_a_port_with_allowed_sources_is_stored_as_one_on_the_loopback() -> None:
    made = translate(ports=(port(host_ip="192.0.2.1", allow=("cluster",)),))
    (said,) = json.loads(made["Labels"][EXTENSION_LABEL])["ports"]
    assert (said["host_ips"], said["allow_at"]) == (["127.0.0.1"], ["192.0.2.1"])
    assert said["allow"] == ["cluster"]


def test_entries_of_one_port_must_allow_the_same_sources() -> None:
    with pytest.raises(ComposeError, match="8080:80/tcp is listed with different x-allow"):
        translate(ports=(port(host_ip="192.0.2.1", allow=("cluster",)), port()))


def test_a_range_in_mode_host_is_rejected() -> None:
    with pytest.raises(ComposeError, match="cannot choose one port of a range"):
        translate(ports=(port(published_end=8089, mode="host"),))


def test_ingress_ports_can_have_an_address_and_hide_clients() -> None:
    loopback = port(mode="ingress", host_ip="127.0.0.1")
    hiding = port(mode="ingress", published=8081, hide_client=True)
    made = translate(ports=(loopback, hiding))
    assert [port["PublishMode"] for port in made["EndpointSpec"]["Ports"]] == ["ingress"] * 2
    assert json.loads(made["Labels"][EXTENSION_LABEL])["ports"] == [
        {"target": 80, "published": 8080, "protocol": "tcp", "host_ips": ["127.0.0.1"]},
        {"target": 80, "published": 8081, "protocol": "tcp", "hide_client": True},
    ]
