"""Networks limit published ports as under Compose, whichever client deploys them.

The expected addresses are those of Compose 2.26 on Docker Engine 20.10 and 28.
"""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.limited_ports import as_written
from cluster.dispatcher.published_ports import published_ports
from cluster.model.tasks.hooks import extensions_of
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import UNLIMITED_PORTS_LABEL, WRITTEN_PORTS_LABEL
from stack.translate.to_compose import to_compose
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop, wanted_by

__all__ = ["shop"]

STRICT = (*DEPLOY, "--strict")
DIFF = ("diff", "--resolve-image", "never")
ACCEPT = ("--accept", "8000")
BRIDGE = "com.docker.network.bridge"
INTERNAL = {"internal": True}
CLOSED = None
ALL = ()
LOOPBACK = ("127.0.0.1",)
TOLD = "service shop_db does not publish 8000/tcp, as under Compose: all its networks are internal"


def options(**values: str) -> dict[str, Any]:
    return {"driver_opts": {f"{BRIDGE}.{name}": value for name, value in values.items()}}


BOUND = options(host_binding_ipv4="127.0.0.1")


def project(*networks: Any, port: Any = "8000:8000", **keys: Any) -> str:
    """A file whose service db is in these networks, which are called a, b and so on."""
    declared = dict(zip("abc", networks, strict=False))
    db = {"image": "db", "ports": [port], "networks": list(declared), **keys}
    return json.dumps({"services": {"db": db}, "networks": declared})


def addresses(shop: Shop) -> tuple[str, ...] | None:
    """Where nodes are told to publish the port of db."""
    spec = shop.state.service_by_name("shop_db").spec
    if any(port.publish_mode == "host" for port in spec.ports):
        return next((one.addresses for one in extensions_of(spec.task_template).ports), ALL)
    return next((port.bound_to for port in published_ports(shop.state)), CLOSED)


async def shown(shop: Shop) -> dict[str, Any]:
    return (await shop.api("GET", "/services/shop_db"))[1]


async def update(shop: Shop, spec: Any) -> None:
    version = (await shown(shop))["Version"]["Index"]
    status, answer = await shop.api("POST", f"/services/shop_db/update?version={version}", spec)
    assert status == 200, answer


async def stored_without_limit(shop: Shop, file: str) -> None:
    """Give the cluster the state that release 0.7.0 makes of a file."""
    await shop(*DEPLOY, file=file)

    def forget(tx: Transaction) -> None:
        service = tx.state.service_by_name("shop_db")
        spec = as_written(service.spec)
        endpoint = replace(service.endpoint, ports=spec.ports)
        tx.update(replace(service, spec=spec, endpoint=endpoint))
        for revision in tx.state.revisions_of("shop"):
            tx.update(replace(revision, services=(spec,)))

    await shop.node.store().update(forget)
    assert addresses(shop) == ALL


@pytest.mark.parametrize("mode", ["ingress", "host"])
@pytest.mark.parametrize(
    ("networks", "named", "expected"),
    [
        ([INTERNAL], "", CLOSED),
        ([INTERNAL, INTERNAL], "127.0.0.1", CLOSED),
        ([INTERNAL | BOUND, {}], "", ALL),
        ([BOUND], "", LOOPBACK),
        ([BOUND], "0.0.0.0", ("0.0.0.0",)),
        ([BOUND], "192.0.2.1", ("192.0.2.1",)),
        ([BOUND, {}], "", LOOPBACK),
        ([{}, BOUND], "", ALL),
        ([{}, BOUND | {"enable_ipv6": True}], "", LOOPBACK),
        ([options(host_binding_ipv4="0.0.0.0")], "", ALL),
        ([options(host_binding_ipv4="::1")], "", ("::1",)),
        ([options(gateway_mode_ipv4="routed")], "", ("::",)),
        ([options(gateway_mode_ipv6="routed")], "", ("0.0.0.0",)),
        ([options(gateway_mode_ipv4="routed")], "192.0.2.1", CLOSED),
        ([options(inhibit_ipv4="true")], "", CLOSED),
    ],
)
async def test_a_port_has_the_addresses_that_compose_gives_it(
    shop: Shop, mode: str, networks: Any, named: str, expected: Any
) -> None:
    port = {"target": 8000, "published": 8000, "mode": mode} | ({"host_ip": named} if named else {})
    await shop(*DEPLOY, file=project(*networks, port=port))
    assert addresses(shop) == expected
    await shop(*DIFF)


async def test_the_network_with_the_highest_gateway_priority_counts(shop: Shop) -> None:
    joined = {"a": {}, "b": {"gw_priority": 1}}
    await shop(*DEPLOY, file=project({}, BOUND, networks=joined))
    assert addresses(shop) == LOOPBACK


async def test_a_port_with_allowed_sources_or_without_a_number_gets_the_address(shop: Shop) -> None:
    await shop(*STRICT, file=project(BOUND, port={"target": 8000, "x-allow": "cluster"}))
    [port] = published_ports(shop.state)
    assert (port.bound_to, port.allow) == (LOOPBACK, ("cluster",))
    await shop("services", "shop")
    assert "127.0.0.1:30000->8000/tcp (only cluster)" in shop.out


async def test_a_closed_port_is_named_once_and_listed_nowhere(shop: Shop) -> None:
    file = project(INTERNAL)
    assert (await shop(*STRICT, file=file)).count(TOLD) == 1
    before = shop.state.service_by_name("shop_db")
    assert "publish" not in await shop(*STRICT)
    assert shop.state.service_by_name("shop_db") == before
    assert "publish" not in await shop(*STRICT, file=project(INTERNAL, user="other"))
    await shop("services", "shop")
    assert "8000" not in shop.out
    await shop("check", "--offline", "--strict")
    assert "port 8000 is not published: all its networks are internal" in shop.out


async def test_a_closed_port_conflicts_with_none_and_is_passed_on_at_once(shop: Shop) -> None:
    await shop(*DEPLOY, file=project({}))
    file = json.loads(project({}, INTERNAL, networks=["b"]))
    file["services"] = {"web": {"image": "web", "ports": ["8000:80"]}, **file["services"]}
    await shop(*STRICT, file=json.dumps(file))
    assert [port.target_port for port in published_ports(shop.state)] == [80]
    await shop("check", "--offline", "--strict")


async def test_an_external_network_limits_ports_too(shop: Shop) -> None:
    await shop("network", "create", "--internal", "a")
    assert TOLD in await shop(*STRICT, file=project({"external": True}))
    assert addresses(shop) is CLOSED


@pytest.mark.parametrize("value", ["localhost", "", "127.0.0.1:80"])
async def test_an_invalid_address_is_refused(shop: Shop, value: str) -> None:
    said = await shop(*DEPLOY, file=project(options(host_binding_ipv4=value)), code=2)
    assert "compose.yaml:1: networks.a.driver_opts" in said
    assert "is not an IP address" in said
    request = {"Name": "b", "Driver": "overlay", "Options": {f"{BRIDGE}.host_binding_ipv4": value}}
    assert (await shop.api("POST", "/networks/create", request))[0] == 400


@pytest.mark.parametrize(("network", "expected"), [(INTERNAL, CLOSED), (BOUND, LOOPBACK)])
@pytest.mark.parametrize("begins_limited", [True, False])
async def test_ports_follow_the_file_although_the_network_cannot_change(
    shop: Shop, network: Any, expected: Any, begins_limited: bool
) -> None:
    steps = [(network, expected), ({}, ALL)]
    first, second = steps if begins_limited else steps[::-1]
    for declared, wanted in (first, second):
        assert "keeps option" not in await shop(*DEPLOY, *ACCEPT, file=project(declared))
        assert addresses(shop) == wanted
        await shop(*DIFF)
        networks = (await shop.api("GET", "/networks"))[1]
        imported = to_compose("shop", [(await shown(shop))["Spec"]], networks, {}).compose
        assert (imported["networks"]["a"] or {}) == declared
        [port] = imported["services"]["db"]["ports"]
        assert (port["published"], port.get("host_ip")) == (8000, None)
    await shop("rollback", "shop", "--detach", *ACCEPT)
    assert addresses(shop) == first[1]


@pytest.mark.parametrize(("network", "expected"), [(INTERNAL, CLOSED), (BOUND, LOOPBACK)])
async def test_a_running_stack_is_limited_by_its_next_deployment_only(
    shop: Shop, network: Any, expected: Any
) -> None:
    await stored_without_limit(shop, project(network))
    await shop("service", "scale", "--detach", "shop_db=2")
    await shop("service", "update", "--detach", "--force", "shop_db")
    await shop.api("POST", "/stackyard/services/shop_db/restart")
    await shop.api("POST", "/stackyard/services/shop_db/scale", {"Replicas": 1})
    assert shop.state.service_by_name("shop_db").spec.task_template.force_update == 2
    assert addresses(shop) == ALL
    await shop(*DIFF, code=10)
    assert UNLIMITED_PORTS_LABEL in shop.out
    assert "as under Compose" in await shop(*STRICT)
    assert addresses(shop) == expected
    await shop(*DIFF)


@pytest.mark.parametrize("command", ["rollback shop", "service rollback shop_db"])
async def test_a_rollback_does_not_open_the_port_again(shop: Shop, command: str) -> None:
    await stored_without_limit(shop, project(INTERNAL))
    await shop(*DEPLOY, file=project(INTERNAL, user="other"))
    await shop(*command.split(), "--detach")
    assert not shop.state.service_by_name("shop_db").spec.task_template.container.user
    assert addresses(shop) is CLOSED


async def test_a_client_that_sends_single_services_is_bound_too(shop: Shop) -> None:
    await stored_without_limit(shop, project(INTERNAL))
    [of_file] = wanted_by(project(INTERNAL)).services
    await update(shop, of_file)
    assert addresses(shop) is CLOSED

    before = shop.state.service_by_name("shop_db").spec
    spec = (await shown(shop))["Spec"]
    assert WRITTEN_PORTS_LABEL not in spec["Labels"]
    await update(shop, spec)
    assert shop.state.service_by_name("shop_db").spec == before

    await shop("network", "create", "outer")
    joining = ("service", "update", "--detach", "--network-add", "outer", "shop_db")
    assert await shop.refused(*joining) == ["8000"]
    await shop(*joining, *ACCEPT)
    assert addresses(shop) == ALL


async def test_a_new_port_of_a_running_service_ends_its_exemption(shop: Shop) -> None:
    await stored_without_limit(shop, project(INTERNAL))
    await shop("service", "update", "--detach", "--publish-add", "81:80", "shop_db")
    assert addresses(shop) is CLOSED


@pytest.mark.with_features
@pytest.mark.parametrize("network", [INTERNAL, BOUND])
async def test_a_run_publishes_no_more_than_its_service(shop: Shop, network: Any) -> None:
    await shop(*DEPLOY, file=project(network))
    [spec] = wanted_by(project(network, port="81:80")).services
    status, made = await shop.api("POST", "/stackyard/runs?ports=1", {"Services": [{"Spec": spec}]})
    assert status < 300, made
    task = shop.state.task(made["ID"])
    bound = [one.addresses for one in extensions_of(task.spec).ports]
    told = (await shop.api("GET", f"/tasks/{task.id}"))[1].get("StackyardPortWarnings")
    if network == BOUND:
        assert (bound, told) == ([LOOPBACK], None)
    else:
        assert not task.endpoint_spec.ports
        assert "does not publish 81/tcp" in told[0]
