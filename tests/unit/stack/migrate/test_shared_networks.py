"""Stacks go on declaring a shared network as their own after a migration."""

import json
from types import SimpleNamespace

import pytest

from stack.engine_api.port_limits import ADDRESS_OPTION
from stack.engine_api.well_known import NAMESPACE_LABEL, SHARED_BY_LABEL
from stack.features.migrate.shared_networks import read_shared_networks
from stack.translate.networks import network_request
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop
from tests.unit.stack.migrate.projects import running

__all__ = ["shop"]

FILE = "{services: {web: {image: '%s'}}, networks: {default: {name: proxy}}}"


async def create_network(shop: Shop, labels: dict[str, str]) -> str:
    request = {"Name": "proxy", "Driver": "overlay", "Labels": labels}
    return (await shop.api("POST", "/networks/create", request))[1]["Id"]


def joined(shop: Shop) -> list[str]:
    return [
        one.target for one in shop.state.service_by_name("shop_web").spec.task_template.networks
    ]


async def test_it_outlasts_a_prune_a_rollback_and_the_stack(shop: Shop) -> None:
    network_id = await create_network(shop, {SHARED_BY_LABEL: "blog shop"})
    await shop(*DEPLOY, file=FILE % "web:1")
    await shop(*DEPLOY, "--dry-run")
    await shop(*DEPLOY, "--prune", file="services: {web: {image: web}}")
    assert joined(shop) != [network_id]
    await shop("rollback", "--detach", "shop")
    assert joined(shop) == [network_id]
    await shop("rm", "shop")
    assert shop.state.network(network_id) is not None


@pytest.mark.parametrize(
    "labels", [{SHARED_BY_LABEL: "workshop"}, {SHARED_BY_LABEL: "shop", NAMESPACE_LABEL: "blog"}]
)
async def test_no_other_network_of_that_name_is_joined(shop: Shop, labels: dict[str, str]) -> None:
    await create_network(shop, labels)
    assert "declare it external" in await shop(*DEPLOY, file=FILE % "web:1", code=1)


async def test_a_token_needs_the_permission_for_it(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    network_id = await create_network(shop, {SHARED_BY_LABEL: "shop"})
    await shop(*DEPLOY, file=FILE % "web:1")
    monkeypatch.setenv("STACK_TOKEN", await shop.token())
    assert "needs --network" in await shop(*DEPLOY, file=FILE % "web:2", code=1)
    monkeypatch.setenv("STACK_TOKEN", await shop.token(Name="other", Networks=["proxy"]))
    await shop(*DEPLOY)
    assert joined(shop) == [network_id]


def test_a_network_that_was_made_by_hand_keeps_the_options_that_limit_ports() -> None:
    options = {ADDRESS_OPTION: "127.0.0.1", "com.docker.network.bridge.name": "br0"}
    shown = {"Name": "proxy", "Driver": "bridge", "Internal": False, "EnableIPv6": False}
    host = SimpleNamespace(run=lambda *_: json.dumps({**shown, "Options": options}))
    text = "{services: {web: {image: i}}, networks: {default: {name: proxy, external: true}}}"
    [network] = read_shared_networks(host, [running(text)]).values()
    assert network_request("", network)["Options"] == {ADDRESS_OPTION: "127.0.0.1"}
