from typing import Any

import pytest

from stack.deploy.planning.fixed_settings import other_modes, other_networks, other_volumes
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.well_known import NAMESPACE_LABEL, SCRATCH, VOLUME_LABEL

OWN = {NAMESPACE_LABEL: "shop"}
NETWORK: Any = {
    "Name": "n",
    "Driver": "overlay",
    "Labels": OWN,
    "Options": {"com.docker.network.driver.overlay.vxlanid_list": "7"},
    "IPAM": {"Config": [{"Subnet": "10.9.0.0/24", "Gateway": "10.9.0.1"}]},
}


def ipam(**config: str) -> dict[str, Any]:
    return {"IPAM": {"Config": [config]}}


@pytest.mark.parametrize(
    ("asked", "text"),
    [
        ({}, ""),
        (ipam(Subnet="10.9.0.5/24"), ""),
        ({"Attachable": True}, "stays not attachable"),
        ({"EnableIPv6": True}, "stays not for IPv6"),
        ({"Driver": "macvlan"}, "keeps driver 'overlay' instead of 'macvlan'"),
        ({"Options": {"mtu": "1200"}}, "keeps option mtu none instead of '1200'"),
        ({"Labels": {**OWN, "a": "b"}}, "keeps label a none instead of 'b'"),
        (ipam(Subnet="10.8.0.0/24"), "keeps subnet '10.9.0.0/24' instead of '10.8.0.0/24'"),
        (ipam(Subnet="10.9.0.0/24", IPRange="10.9.0.0/28"), "keeps ip_range none instead of '10.9"),
    ],
)
def test_each_setting_of_a_network_is_compared(asked: dict[str, Any], text: str) -> None:
    request = {"Name": "n", "Driver": "overlay", "Labels": OWN, **asked}
    found = list(other_networks([request], [NETWORK]))
    assert [text in one for one in found] == ([True] if text else [])


def test_another_mode_is_named_with_the_way_out() -> None:
    present: Any = [{"Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 2}}}}]
    assert not list(other_modes([{"Name": "web", "Mode": {}}, {"Name": "new"}], present))
    [text] = other_modes([{"Name": "web", "Mode": {"GlobalJob": {}}}], present)
    assert "is replicated and cannot become global-job" in text


def test_volumes_are_named_with_the_nodes_on_which_they_differ() -> None:
    def found(labels: dict[str, str], device: str) -> list[str]:
        driver = {"Options": {"device": device, "o": "password=x"}}
        options = {"Labels": {**OWN, **labels}, "DriverConfig": driver}
        mounts = [{"Source": "v", "VolumeOptions": options}]
        volume = {"Name": "v", "Driver": "local", "Labels": OWN}
        volumes = [
            {**volume, "Node": node, "Options": {"device": "/old", "o": "password=(not shown)"}}
            for node in ("h1", "h2")
        ]
        spec = {"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}}
        return [text.partition(":")[0] for text in other_volumes([spec], volumes)]

    assert found({VOLUME_LABEL: SCRATCH}, "/old") == []
    assert found(BackupPolicy(backups=1).labels(), "/old") == []
    assert found({"a": "b"}, "/new") == [
        "volume v on h1, h2 has device '/old' instead of '/new'",
        "volume v on h1, h2 keeps label a none instead of 'b'",
    ]


OPTION = {"Options": {"encrypted": ""}}


@pytest.mark.parametrize(
    ("asked", "has", "warns"),
    [
        (OPTION, {}, True),
        (OPTION, OPTION, True),  # the option was stored, and never took effect
        ({"Options": {"encrypted": "true"}}, {**OPTION, "Encryption": "WireGuard"}, False),
        ({}, {**OPTION, "Encryption": "WireGuard"}, False),  # the cluster's default
    ],
)
def test_a_network_that_is_not_encrypted_as_the_file_asks_is_named(
    asked: dict[str, Any], has: Any, *, warns: bool
) -> None:
    request = {"Name": "n", "Driver": "overlay", "Labels": OWN, **asked}
    found = list(other_networks([request], [{**NETWORK, **has}]))
    assert [text.partition(":")[0] for text in found] == ["network n stays not encrypted"] * warns
