"""Clients that watch the whole cluster get only what changed since their last response."""

import asyncio
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from cluster.api.viewers import NOTHING_SEEN, Viewers
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.compat.memory_node import MANAGER_ID, WORKER_ID, MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import SERVICE, Client, HeaderClient, cluster_client
from tools.support.builders import make_node, make_task

PATH = "/stackyard/changes"


async def seen(client: Client, tag: str = "", **query: str) -> dict[str, Any]:
    status, found = await client("GET", PATH, since=tag, **query)
    assert status == 200, found
    return dict(found)


async def test_the_first_response_is_complete_and_later_ones_are_differences(
    manager: Client, local_node: MemoryNode
) -> None:
    memory = local_node.memory
    assert memory is not None
    secret = {"Image": "busybox", "Env": ["PASSWORD=topsecret"], "Args": ["--key", "topsecret"]}
    spec = {**SERVICE, "TaskTemplate": {"ContainerSpec": secret}, "Labels": {"key": "topsecret"}}
    service_id = (await manager("POST", "/services/create", spec))[1]["ID"]
    service = memory.view().service(service_id)
    assert service is not None
    first, second = (
        make_task(f"task{n}", service, slot=n, state=TaskState.STARTING) for n in (1, 2)
    )

    def create(tx: Transaction) -> None:
        tx.create(first)
        tx.create(second)

    await memory.update(create)

    whole = await seen(manager)
    assert (whole["IsWhole"], whole["HasLeader"]) == (True, True)
    assert [node["ID"] for node in whole["Nodes"]] == [MANAGER_ID]
    assert whole["Nodes"][0]["ManagerStatus"]["Leader"] is True
    assert [task["ID"] for task in whole["Tasks"]] == ["task1", "task2"]
    assert whole["Services"][0]["ServiceStatus"]["RunningTasks"] == 0
    assert whole["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "busybox"
    assert "topsecret" not in str(whole)

    nothing = await seen(manager, whole["Tag"])
    assert nothing == {"Tag": nothing["Tag"], "IsWhole": False, "HasLeader": True}

    def start(tx: Transaction) -> None:
        tx.update(replace(first, status=TaskStatus(state=TaskState.RUNNING)))
        tx.delete(second)
        tx.create(make_node(WORKER_ID))

    await memory.update(start)
    news = await seen(manager, nothing["Tag"])
    assert [node["ID"] for node in news["Nodes"]] == [WORKER_ID]
    assert [(task["ID"], task["Status"]["State"]) for task in news["Tasks"]] == [
        ("task1", "running")
    ]
    assert news["Services"][0]["ServiceStatus"]["RunningTasks"] == 1
    assert news["Removed"] == ["task2"]

    await manager("DELETE", f"/services/{service_id}")
    assert service_id in (await seen(manager, news["Tag"]))["Removed"]


async def test_an_unknown_tag_gets_everything(manager: Client) -> None:
    tag = (await seen(manager))["Tag"]
    await seen(manager, tag)
    assert (await seen(manager, tag))["IsWhole"] is True  # each tag is for one request


def test_the_state_of_a_closed_page_is_forgotten() -> None:
    viewers = Viewers()
    closed = viewers.remember("", NOTHING_SEEN, 0)
    present = viewers.remember("", NOTHING_SEEN, 200)
    assert viewers.recall("", viewers.remember("", NOTHING_SEEN, 400)) is NOTHING_SEEN
    assert viewers.recall("", closed) is None
    assert viewers.recall("", present) is NOTHING_SEEN


async def test_a_client_can_wait_for_a_change(manager: Client, local_node: MemoryNode) -> None:
    assert local_node.memory is not None
    tag = (await seen(manager))["Tag"]
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(seen(manager, tag, wait="30"))
        await asyncio.sleep(0.3)
        assert not waiting.done()
        await local_node.memory.update(lambda tx: tx.create(make_node(WORKER_ID)))
    assert [node["ID"] for node in waiting.result()["Nodes"]] == [WORKER_ID]


async def test_the_wait_is_limited(manager: Client) -> None:
    status, found = await manager("GET", PATH, wait="31")
    assert (status, found["message"]) == (400, "invalid wait '31': expected 0 to 30 seconds")


async def test_a_deploy_token_sees_its_stacks_only(tmp_path: Path) -> None:
    async with cluster_client(HeaderClient, MemoryNode(), ManualClock(), tmp_path) as client:
        for stack in ("shop", "other"):
            spec = {**SERVICE, "Name": f"{stack}_web", "Labels": {NAMESPACE_LABEL: stack}}
            assert (await client("POST", "/services/create", spec))[0] == 201
        _, whole = await client("GET", PATH)
        assert len(whole["Services"]) == 2
        _, made = await client(
            "POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]}
        )
        client.token = made["Token"]
        _, limited = await client("GET", f"{PATH}?since={whole['Tag']}")
        assert limited["IsWhole"] is True  # the tag is another caller's
        assert [one["Spec"]["Name"] for one in limited["Services"]] == ["shop_web"]
        assert set(limited["Nodes"][0]["Description"]) == {"Hostname", "Features"}


async def test_a_port_has_the_addresses_and_sources_to_which_it_is_limited(manager: Client) -> None:
    ports = [{"TargetPort": 80, "PublishedPort": 8080}, {"TargetPort": 81, "PublishedPort": 8081}]
    label = (
        '{"ports":[{"target":80,"published":8080,"host_ips":["127.0.0.1"]},'
        '{"target":81,"published":8081,"host_ips":["127.0.0.1"],"allow":["cluster"]}]}'
    )
    spec = {**SERVICE, "EndpointSpec": {"Ports": ports}, "Labels": {EXTENSION_LABEL: label}}
    assert (await manager("POST", "/services/create", spec))[0] == 201
    [service] = (await seen(manager))["Services"]
    limits = [(one.get("HostIPs"), one.get("Allow")) for one in service["Endpoint"]["Ports"]]
    assert limits == [(["127.0.0.1"], None), (None, ["cluster"])]
