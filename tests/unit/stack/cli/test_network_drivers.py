"""A network with the driver of one host becomes a cluster network, or is refused at its line."""

from pathlib import Path

import pytest

from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.stack.cli.command_line import DEPLOY, Cli


def write(*lines: str) -> None:
    """Write a project whose network has these lines, from line 4 on."""
    head = "services: {web: {image: 'i:1', networks: [back]}}\nnetworks:\n  back:\n"
    Path("docker-compose.yml").write_text(head + "".join(f"    {line}\n" for line in lines))


@pytest.mark.parametrize("driver", ["bridge", "default"])
def test_a_bridge_becomes_a_cluster_network_and_strict_accepts_that(cli: Cli, driver: str) -> None:
    write(f"driver: {driver}")
    assert f"driver: {driver}" in cli("config", "--strict")
    assert "networks.back" not in cli("check", "--strict")
    cli(*DEPLOY, "--strict")
    assert "warning" not in cli.err
    assert [one["Driver"] for one in cli.engine.networks.values()] == ["overlay"]
    write()
    assert cli("diff") == "stack shop: no changes\n"


def test_options_of_a_bridge_are_not_applied(cli: Cli) -> None:
    options = ("com.docker.network.driver.mtu: 1400", "com.docker.network.bridge.enable_icc: 'no'")
    write("driver_opts:", *(f"  {option}" for option in options))
    cli("config", "--strict", code=2)
    assert "docker-compose.yml:6: networks.back.driver_opts.com.docker.network.bridge." in cli.err
    assert "mtu" not in cli.err


@pytest.mark.parametrize("driver", ["macvlan", "ipvlan", "host", "none"])
def test_other_drivers_of_one_host_are_refused_before_anything_is_made(
    cli: Cli, driver: str
) -> None:
    write(f"driver: {driver}")
    cli(*DEPLOY, code=2)
    assert "docker-compose.yml:4: networks.back.driver: " in cli.err
    assert "network_mode" in cli.err
    assert not cli.engine.requests


@pytest.mark.parametrize("labels", [{}, {NAMESPACE_LABEL: "shop"}])
@pytest.mark.parametrize("command", [DEPLOY, ("deploy", "--dry-run")])
def test_a_local_network_of_the_same_name_is_named_as_the_cause(
    cli: Cli, command: tuple[str, ...], labels: dict[str, str]
) -> None:
    write("driver: bridge")
    local = {"Id": "b1", "Name": "shop_back", "Driver": "bridge", "Scope": "local"}
    cli.engine.networks["b1"] = {**local, "Labels": labels}
    cli(*command, code=1)
    assert "shop_back already exists as a local network" in cli.err
    assert "docker network rm shop_back" in cli.err
    assert "+ network shop_back" in cli("diff", code=10), "while the compose project still runs"
    assert "docker compose down" in cli.err
    assert not cli.engine.requests


def test_a_cluster_network_that_is_stored_as_a_bridge_stays_in_use(cli: Cli) -> None:
    write("driver: bridge")
    cli(*DEPLOY)
    (network,) = cli.engine.networks.values()
    network["Driver"] = "bridge"
    cli.engine.networks["b1"] = {**network, "Id": "b1", "Scope": "local"}  # of a failed deployment
    assert cli("diff") == "stack shop: no changes\n"
