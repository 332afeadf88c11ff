"""Published ports with settings that Docker's client cannot send."""

from __future__ import annotations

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


@pytest.mark.parametrize("address", ["", "0.0.0.0", "::"])
def test_the_unspecified_address_needs_no_label(address: str) -> None:
    assert label(ports=(port(host_ip=address),)) is None
    assert label(ports=(port(host_ip="127.0.0.1"), port(host_ip=address))) is None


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
