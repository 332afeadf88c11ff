"""One-off tasks at the API: what deploy tokens may, and what remains of a run."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.access.token_quota import MOST_TASKS
from cluster.features.run.leader import RunLeases
from cluster.features.run.rules import LEASE_S
from cluster.model.services.endpoint import PortConfig, ServiceEndpoint
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.serving.token_api import (
    SHOP,
    Client,
    api,
    clock,
    engine_paths,
    node,
    service,
)

__all__ = ["api", "clock", "engine_paths", "node"]

RUNS = "/stackyard/runs"


def run(stack: str = "shop", **container: Any) -> dict[str, Any]:
    spec = service(f"{stack}_web", {NAMESPACE_LABEL: stack})
    spec["TaskTemplate"]["ContainerSpec"].update(container)
    return {"Services": [{"Spec": spec}]}


async def test_a_token_needs_exec(api: Client) -> None:
    api.token = await api.create_token()
    status, said = await api("POST", RUNS, run())
    assert (status, "--allow exec" in said["message"]) == (403, True)


async def test_a_run_of_a_token_is_judged_as_a_service(api: Client, node: MemoryNode) -> None:
    _, other = await api("POST", RUNS, run("other"))
    api.token = await api.create_token(Allow=["exec"])
    for refused in (
        run("other"),
        run(Mounts=[{"Type": "bind", "Source": "/etc", "Target": "/host"}]),
        run(Mounts=[{"Type": "volume", "Source": "other_data", "Target": "/data"}]),
        {**run(), "Secrets": [{"Name": "other_key", "Data": "eA=="}]},
    ):
        assert (await api("POST", RUNS, refused))[0] == 403, refused
    for method in ("POST", "DELETE"):
        assert (await api(method, f"{RUNS}/{other['ID']}"))[0] in (403, 404)
    assert (await api("POST", RUNS, run()))[0] == 201
    assert "shop_web-run-" in str(list(node.store().view().audit))


async def test_runs_count_towards_the_quota(api: Client) -> None:
    many = {**service("shop_many", SHOP), "Mode": {"Replicated": {"Replicas": MOST_TASKS - 2}}}
    await api("POST", "/services/create", many)
    api.token = await api.create_token(Allow=["exec"])
    assert (await api("POST", RUNS, run()))[0] == 201
    assert f"may have {MOST_TASKS} tasks" in (await api("POST", RUNS, run()))[1]["message"]


async def test_a_secret_that_a_run_brought_goes_with_the_last_run(api: Client) -> None:
    secret = {"Name": "shop_key", "Data": "eA==", "Labels": SHOP}
    made = [(await api("POST", RUNS, {**run(), "Secrets": one}))[1] for one in ([secret], [])]
    for one, left in zip(made, (1, 0), strict=True):
        await api("DELETE", f"{RUNS}/{one['ID']}")
        assert len((await api("GET", "/secrets"))[1]) == left


@pytest.mark.parametrize("body", [{}, {"Services": [{"Spec": {}}]}, run(Image="")])
async def test_an_invalid_run_is_refused(api: Client, body: object) -> None:
    assert (await api("POST", RUNS, body))[0] == 400


async def test_the_leader_ends_a_run_whose_client_is_silent(
    api: Client, node: MemoryNode, clock: ManualClock
) -> None:
    await api("POST", RUNS, run())
    async with node.store().subscribe() as feed, asyncio.timeout(30), asyncio.TaskGroup() as group:
        watching = group.create_task(RunLeases(node.store(), clock).run())
        await asyncio.sleep(0)
        clock.advance(LEASE_S + 1)
        assert [task.is_wanted for task in (await anext(aiter(feed))).state.tasks] == [False]
        watching.cancel()


def with_port(published: int, stack: str = "shop") -> dict[str, Any]:
    request = run(stack)
    port = {"TargetPort": 80, "PublishedPort": published}
    request["Services"][0]["Spec"]["EndpointSpec"] = {"Ports": [port]}
    return request


async def test_a_run_has_ports_only_if_it_asks_for_them(api: Client, node: MemoryNode) -> None:
    for query, modes in (("", []), ("?ports=1", ["host"])):
        _, made = await api("POST", RUNS + query, with_port(8080))
        endpoint = node.memory.view().tasks.get(made["ID"]).endpoint_spec
        assert [port.publish_mode for port in (endpoint.ports if endpoint else ())] == modes


async def test_a_token_gets_no_port_or_name_that_its_services_could_not_have(
    api: Client, node: MemoryNode
) -> None:
    def publish(tx: Transaction) -> None:
        other = tx.state.service_by_name("other_web")
        port = PortConfig(
            protocol="tcp", target_port=80, published_port=8080, publish_mode="ingress"
        )
        tx.update(replace(other, endpoint=ServiceEndpoint(ports=(port,))))

    await node.memory.update(publish)
    api.token = await api.create_token(Allow=["exec"])
    status, said = await api("POST", f"{RUNS}?ports=1", with_port(22))
    assert (status, "--allow port=22" in said["message"]) == (403, True)
    status, said = await api("POST", f"{RUNS}?ports=1", with_port(8080))
    assert (status, "other_web" in said["message"]) == (400, False)
    for name in ("db", "other_web", "other_nothing"):  # the answer does not tell which exists
        status, said = await api("POST", f"{RUNS}?name={name}", run())
        assert (status, "begin with shop_" in said["message"]) == (403, True)
    assert (await api("POST", f"{RUNS}?ports=1&name=shop_debug", with_port(8081)))[0] == 201


@pytest.mark.parametrize(
    ("name", "status"), [("a", 400), ("-a", 400), ("a%20b", 400), ("shop_web", 409), ("one", 409)]
)
async def test_a_name_is_valid_and_free(api: Client, name: str, status: int) -> None:
    await api("POST", f"{RUNS}?name=one", run())
    assert (await api("GET", "/tasks/one"))[1]["Name"] == "one"
    assert (await api("POST", f"{RUNS}?name={name}", run()))[0] == status
