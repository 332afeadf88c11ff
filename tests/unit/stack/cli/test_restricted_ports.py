"""Listings, updates and warnings know who can reach a port, with the real client and API."""

import pytest
from msgspec.structs import replace

from cluster.store.transaction import Transaction
from stack.engine_api.extensions import port_settings_of
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop

__all__ = ["shop"]

UPDATE = ("service", "update", "-d", "shop_web")
LOCAL = "'127.0.0.1:8161:8080'"
GUARDED = "{target: 8080, published: 8161, x-allow: cluster}"


def project(*ports: str) -> str:
    return f"services: {{web: {{image: i, ports: [{', '.join(ports)}]}}}}\n"


@pytest.mark.parametrize(
    ("port", "shown"),
    [
        ("'8161:8080'", "*:8161->8080/tcp"),
        (LOCAL, "127.0.0.1:8161->8080/tcp"),
        ("'[::1]:8161:8080/udp'", "[::1]:8161->8080/udp"),
        ("'127.0.0.1::8080'", "127.0.0.1:30000->8080/tcp"),
        (GUARDED, "*:8161->8080/tcp (only cluster)"),
        (GUARDED.replace("}", ", host_ip: 10.0.0.1}"), "10.0.0.1:8161->8080/tcp (only cluster)"),
    ],
)
async def test_a_port_is_listed_with_its_address(shop: Shop, port: str, shown: str) -> None:
    await shop(*DEPLOY, file=project(port))
    await shop("services", "shop", "--format", "{{.Ports}}")
    assert shop.out.strip() == shown


async def test_the_dashboard_does_not_call_an_open_port_restricted(shop: Shop) -> None:
    await shop(*DEPLOY, file=project("{target: 8080, x-allow: cluster}", "'0.0.0.0:8125:8080'"))
    (service,) = (await shop.api("GET", "/stackyard/changes"))[1]["Services"]
    allowed = {one["PublishedPort"]: one.get("Allow") for one in service["Endpoint"]["Ports"]}
    assert allowed == {30000: ["cluster"], 8125: None}


@pytest.mark.parametrize("port", [LOCAL, GUARDED])
async def test_limits_go_and_return_with_their_port(shop: Shop, port: str) -> None:
    def limited() -> set[int]:
        return {p.target for one in shop.state.services for p in port_settings_of(one.spec.labels)}

    await shop(*DEPLOY, file=project(port, "'127.0.0.1:90:90'"))
    moved = await shop(*UPDATE, "--publish-rm", "8080", "--publish-add", "8162:8080", code=1)
    assert "another port would not get these limits" in moved
    await shop(*UPDATE, "--publish-rm", "8080")
    assert limited() == {90}
    await shop("service", "rollback", "-d", "shop_web")
    assert limited() == {90, 8080}
    await shop(*UPDATE, "--publish-rm", "8080", "--publish-rm", "90")
    assert not limited()


async def test_a_second_port_beside_a_restricted_one_needs_an_address(shop: Shop) -> None:
    await shop(*DEPLOY, file=project(GUARDED, "'8125:8080'"), code=2)
    assert not shop.state.services
    harmless = project(GUARDED, "'127.0.0.1:81:8080'", "'82:8080/udp'", "'83:83'")
    await shop(*DEPLOY, file=harmless)
    assert "8125" in await shop(*UPDATE, "--publish-add", "8125:8080", code=1)
    await shop(*DEPLOY, file=project(GUARDED, "'0.0.0.0:8125:8080'"))


async def test_a_stored_service_with_such_a_second_port_can_still_be_edited(shop: Shop) -> None:
    def add_port(tx: Transaction) -> None:
        service = tx.state.service_by_name("shop_web")
        [port] = service.spec.ports
        ports = (port, replace(port, published_port=8125))
        endpoint = replace(service.spec.endpoint_spec, ports=ports)
        tx.update(replace(service, spec=replace(service.spec, endpoint_spec=endpoint)))

    await shop(*DEPLOY, file=project(GUARDED))
    await shop.node.store().update(add_port)
    await shop("service", "scale", "-d", "shop_web=2")
    await shop(*UPDATE, "--force")


async def test_a_port_of_an_encrypted_network_warns_of_a_plain_ingress_network(shop: Shop) -> None:
    encrypted = "networks: {default: {driver_opts: {encrypted: ''}}}"
    in_mesh = project("'80:80'") + encrypted
    assert "published ports cross nodes unencrypted" in await shop(*DEPLOY, file=in_mesh)
    named = "services: {web: {image: i, x-stack: {http: a.test}}}\n" + encrypted
    assert "reverse proxy cross nodes unencrypted" in await shop(*DEPLOY, file=named)
    on_host = project("{target: 80, published: 80, mode: host}") + encrypted
    assert "unencrypted" not in await shop(*DEPLOY, "--accept", "a.test", file=on_host)
