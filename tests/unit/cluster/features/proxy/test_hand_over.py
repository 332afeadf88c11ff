"""The reverse proxy waits for the port of a site, and returns it when the site is rolled back."""

import json
from pathlib import Path

import pytest

from cluster.allocator.allocate import Allocator
from cluster.features.proxy import attempts
from cluster.features.proxy.findings import proxy_findings
from cluster.model.services.service import Service
from cluster.model.units import Timestamp
from cluster.store.change import Updated
from stack.engine_api.proxy import HAND_OVER, SERVICE
from tests.unit.cluster.features.proxy.proxied_projects import UP, add_nodes, project
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop
from tools.support.builders import counting_ids

__all__ = ["shop"]

SITE = "shop_web"
AT_FIRST = {SITE: [80], SERVICE: [443]}
HANDED_OVER = {SITE: [], SERVICE: [80, 443]}


def site(*ports: object) -> str:
    web = {"image": "i", "ports": ports, "x-stack": {"http": "a.test:80"}}
    return json.dumps({"services": {"web": web}})


def service(shop: Shop, name: str) -> Service:
    found = shop.state.service_by_name(name)
    assert found is not None
    return found


async def ports(shop: Shop) -> dict[str, list[int]]:
    """Let the allocator follow a change of the site, and return the ports of site and proxy."""
    allocator = Allocator()
    new_id = counting_ids()
    keys = list(allocator.keys_of(Updated(service(shop, SITE)), shop.state))
    for key in keys:
        assert len(keys) < 100, "the allocator does not come to rest"
        for item in allocator.reconcile(shop.state, key, Timestamp(0), new_id).update:
            await shop.node.store().update(lambda tx, item=item: tx.update(item))
            keys += allocator.keys_of(Updated(item), shop.state)
    endpoints = {name: service(shop, name).endpoint for name in (SITE, SERVICE)}
    return {name: [port.published_port for port in one.ports] for name, one in endpoints.items()}


async def stand_by(shop: Shop, port: object = "80:80") -> str:
    await add_nodes(shop, "manager")
    await shop(*DEPLOY, file=site(port))
    return await shop(*UP, "--standby")


async def test_the_conflict_names_the_way_and_no_file(shop: Shop) -> None:
    await add_nodes(shop, "manager")
    await shop(*DEPLOY, file=site("80:80"))
    said = await shop(*UP, code=1)
    assert f"port '80' is already in use by service '{SITE}'" in said
    assert "--standby" in said
    assert "services.caddy" not in said
    assert shop.state.service_by_name(SERVICE) is None


async def test_the_proxy_waits_for_the_port_and_gets_it_without_a_new_spec(shop: Shop) -> None:
    assert "the reverse proxy waits for port 80" in await stand_by(shop)
    assert await ports(shop) == AT_FIRST
    waiting = service(shop, SERVICE)
    assert "waits for port 80" in str(proxy_findings(shop.state, Timestamp(0)))
    await shop(*DEPLOY, file=site())
    assert await ports(shop) == HANDED_OVER
    assert "waits for port" not in str(proxy_findings(shop.state, Timestamp(0)))
    await shop(*UP)
    assert service(shop, SERVICE).spec_version == waiting.spec_version


async def test_a_front_proxy_is_to_be_removed_and_not_given_a_domain(shop: Shop) -> None:
    await add_nodes(shop, "manager")
    socket = "/var/run/docker.sock:/var/run/docker.sock"
    traefik = {"image": "traefik", "ports": ["80:80", "443:443"], "volumes": [socket]}
    await shop(*DEPLOY, file=json.dumps({"services": {"web": traefik}}))
    said = await shop(*UP, "--standby")
    assert said.count(f"deploy them, and run 'stack service rm {SITE}'") == 1
    assert f"give {SITE} a domain" not in said


async def test_the_proxy_waits_for_a_port_in_mode_host(shop: Shop) -> None:
    await stand_by(shop, {"target": 80, "published": 80, "mode": "host"})
    assert await ports(shop) == AT_FIRST
    await shop(*DEPLOY, file=site())
    assert await ports(shop) == HANDED_OVER


@pytest.mark.parametrize(
    "way_back",
    [("rollback", "--detach", "shop"), ("service", "rollback", "--detach", SITE), DEPLOY],
)
async def test_a_rollback_returns_the_port(shop: Shop, way_back: tuple[str, ...]) -> None:
    await stand_by(shop)
    await shop(*DEPLOY, file=site())
    assert await ports(shop) == HANDED_OVER
    said = await shop(*way_back, file=site("80:80"))
    assert "takes port 80 back from the reverse proxy" in said
    assert await ports(shop) == AT_FIRST


async def test_the_proxy_keeps_a_port_on_which_it_serves_another_stack(shop: Shop) -> None:
    await stand_by(shop)
    await shop(*DEPLOY, file=site())
    assert await ports(shop) == HANDED_OVER
    await shop(*DEPLOY, "other", file=project(web="b.test"))
    assert "in use by the reverse proxy" in await shop("rollback", "--detach", "shop", code=1)
    assert await ports(shop) == HANDED_OVER


async def test_a_site_that_never_had_the_port_is_told_to_take_a_domain(shop: Shop) -> None:
    await add_nodes(shop, "manager")
    await shop(*UP)
    Path("token").write_text(await shop.token())
    for login in ((), ("--token-file", "token")):
        said = await shop(*login, *DEPLOY, code=1, file=site("80:80").replace("x-stack", "x-a"))
        assert "compose.yaml:1: services.web.ports[0]" in said
        assert "x-stack: {http: DOMAIN}" in said
        assert HAND_OVER in said


async def test_a_domain_is_said_to_wait_while_the_site_has_port_443(shop: Shop) -> None:
    await stand_by(shop, "443:443")
    said = await shop(*DEPLOY, file=site("443:443", "81:81"))
    assert "serves no domain while another service publishes port 443" in said


@pytest.mark.parametrize("failures", [1, 2])
def test_a_waiting_proxy_is_validated_on_the_port_that_it_has(failures: int) -> None:
    attempt = attempts.Attempt(failures=failures)
    assert attempts.challenge_kind(attempt, [80]) == "tls-alpn-01"
    assert attempts.challenge_kind(attempt, [443]) == "http-01"
