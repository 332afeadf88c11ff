"""Hosts and the options of drivers are compared with what runs, and no value is shown."""

import pytest
from msgspec.structs import replace

from stack.features.migrate.containers import settings_of
from stack.features.migrate.differences import differences
from stack.features.migrate.facts import Driver, Facts
from tests.unit.stack.migrate.projects import running, with_container, with_settings

SHOP = """
services:
  web:
    image: web
    environment: {KEY: a}
    extra_hosts: ["db:10.0.0.1", "six=[::1]"]
    volumes: [share:/share, theirs:/theirs]
    networks: {back: {driver_opts: {weight: 1}}}
volumes:
  share: {driver_opts: {type: cifs, o: password=sesame}}
  theirs: {external: true}
networks:
  back: {driver_opts: {com.docker.network.driver.mtu: 1400}}
"""
SHARE = {"type": "cifs", "o": "password=sesame"}
MTU = "com.docker.network.driver.mtu"


def found(facts: Facts) -> list[str]:
    return list(differences(facts, facts.services[0], facts.containers[0]))


@pytest.mark.parametrize(
    ("hosts", "names"),
    [
        (["six:::1", "db:10.0.0.1"], []),
        (["six:::1", "db:10.0.0.2"], ["db"]),
        (["db:10.0.0.1", "old:host-gateway"], ["old", "six"]),
    ],
)
def test_a_host_with_another_address_is_named(hosts: list[str], names: list[str]) -> None:
    read = settings_of({"HostConfig": {"ExtraHosts": hosts}})
    facts = with_settings(running(SHOP), "web-1", extra_hosts=read.extra_hosts)
    assert found(facts) == [f"the address of {name} in extra_hosts" for name in names]


@pytest.mark.parametrize(
    ("driver", "keys"),
    [
        (Driver("local", SHARE), []),
        (Driver("local", SHARE | {"o": "password=other"}), ["driver_opts.o"]),
        (Driver("local", SHARE | {"device": "//nas/a"}), ["driver_opts.device"]),
        (Driver("local", {}), ["driver_opts.o", "driver_opts.type"]),
        (Driver("rclone", SHARE), ["driver (it has rclone)"]),
    ],
)
def test_an_option_of_a_volume_is_named_without_its_value(driver: Driver, keys: list[str]) -> None:
    facts = replace(running(SHOP), volume_drivers={"shop_share": driver, "theirs": driver})
    assert found(facts) == [f"volumes.share.{key}" for key in keys]


def test_options_of_networks_count_unless_the_engine_has_added_them() -> None:
    options = {MTU: "1400", "com.docker.network.enable_ipv6": "false"}
    facts = replace(running(SHOP), network_drivers={"shop_back": Driver("bridge", options)})
    assert found(facts) == []
    facts = replace(facts, network_drivers={"shop_back": Driver("bridge", {MTU: "1500"})})
    assert found(with_container(facts, "web-1", networks={"shop_back": {"DriverOpts": None}})) == [
        f"networks.back.driver_opts.{MTU}",
        "services.web.networks.back.driver_opts.weight",
    ]


def test_without_its_image_a_container_is_compared_in_what_the_files_say() -> None:
    settings = {"environment": {"KEY": "b", "PATH": "/bin"}, "command": ("run",), "user": "app"}
    facts = with_settings(running(SHOP), "web-1", **settings)
    assert found(replace(facts, without_image=frozenset({"web-1"}))) == ["the variable KEY"]
