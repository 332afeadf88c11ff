"""The usage of nodes and tasks in the API, and who may see which part of it."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.model.ids import NodeId, ServiceId, TaskId
from cluster.model.messages.usage import (
    NodeUsage,
    TaskUsage,
    UsageReport,
    UsageSample,
    UsageSeries,
    UsageTimes,
)
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MANAGER_ID, WORKER_ID, MemoryNode, named_node
from tests.support.manual_clock import START, ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.support.builders import make_task

NOW_S = START // 10**9


def used(name: str, service_id: str) -> TaskUsage:
    return TaskUsage(
        task_id=TaskId(f"{name}-task"),
        service_id=ServiceId(service_id),
        container_id=f"c-{name}",
        name=f"{name}.1",
        cpu_cores=0.123456,
        memory_bytes=7 << 20,
        received_bytes_per_s=99.7,
    )


@pytest.fixture
def node() -> MemoryNode:
    return MemoryNode()


@pytest.fixture
async def api(node: MemoryNode, tmp_path: Path) -> AsyncIterator[HeaderClient]:
    """A manager with the stacks "shop" and "other", each with a task."""
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        tasks = []
        for stack in ("shop", "other"):
            wanted: dict[str, Any] = {
                "Name": f"{stack}_web",
                "Labels": {NAMESPACE_LABEL: stack},
                "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
            }
            status, made = await client("POST", "/services/create", wanted)
            assert status == 201, made
            tasks.append(used(f"{stack}_web", made["ID"]))
        assert node.memory is not None
        for one in tasks:
            service = node.memory.view().service(one.service_id)
            assert service is not None
            task = make_task(one.task_id, service, node=MANAGER_ID)
            await node.memory.update(lambda tx, task=task: tx.create(task))
        sample = UsageSample(
            at=NOW_S + 0.12345,
            node=NodeUsage(cores=2, cpu_cores=1.5, load1=0.5),
            tasks=(*tasks, used("removed", "gone")),
        )
        node.used = [
            (named_node(MANAGER_ID, "vm", "ready"), UsageReport(sample=sample)),
            (named_node(WORKER_ID, "worker", "down"), UsageReport(error="it is down")),
        ]
        yield client


async def test_the_newest_samples_are_listed_by_node_and_task(api: HeaderClient) -> None:
    status, shown = await api("GET", "/stackyard/usage")
    assert status == 200
    [host] = shown["Nodes"]
    assert (host["NodeID"], host["Hostname"], host["At"]) == (MANAGER_ID, "vm", NOW_S + 0.123)
    assert (host["Cores"], host["CpuCores"], host["Load1"]) == (2, 1.5, 0.5)
    assert [task["Name"] for task in shown["Tasks"]] == ["shop_web.1", "other_web.1"]
    first = shown["Tasks"][0]
    assert (first["CpuCores"], first["MemoryBytes"], first["ReceivedBytesPerS"]) == (
        0.1235,
        7 << 20,
        100,
    )
    assert shown["Missing"] == [{"NodeID": WORKER_ID, "Hostname": "worker", "Reason": "it is down"}]


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("stack=shop", ["shop_web.1"]),
        ("service=other_web", ["other_web.1"]),
        ("stack=shop&service=other_web", []),
        (f"node={MANAGER_ID}", ["shop_web.1", "other_web.1"]),
    ],
)
async def test_a_query_filters_the_samples(api: HeaderClient, query: str, names: list[str]) -> None:
    _, shown = await api("GET", f"/stackyard/usage?{query}")
    assert [task["Name"] for task in shown["Tasks"]] == names
    assert len(shown["Missing"]) == (not query.startswith("node="))


@pytest.mark.parametrize(
    ("path", "status", "message"),
    [
        ("usage?stack=shp", 404, "stack shp not found"),
        ("usage?service=nothing", 404, "service nothing not found"),
        ("usage?node=nowhere", 404, "node nowhere not found"),
        ("usage/history?points=0", 400, "invalid points '0': expected 1 to 1000"),
        ("usage/history?points=1e3", 400, "invalid points '1e3': expected 1 to 1000"),
        ("usage/history?since=today", 400, "invalid since 'today': expected seconds since 1970"),
        ("usage/history?node=a&task=b", 400, "only one of node and task can be given"),
    ],
)
async def test_invalid_queries_are_explained(
    api: HeaderClient, path: str, status: int, message: str
) -> None:
    assert await api("GET", f"/stackyard/{path}") == (status, {"message": message})


async def test_a_history_has_a_value_or_null_for_each_time(
    api: HeaderClient, node: MemoryNode
) -> None:
    _, service = await api("GET", "/services/shop_web")
    node.histories = (
        UsageTimes(start=600, step_s=30, count=2),
        (
            UsageSeries(
                id=service["ID"],
                cpu_cores=(0.5, None),
                memory_bytes=(4096.0, None),
                received_bytes_per_s=(1.5, None),
                sent_bytes_per_s=(0.0, None),
            ),
        ),
        (),
    )
    _, shown = await api("GET", "/stackyard/usage/history?service=shop_web&since=500&points=7")
    assert shown == {
        "Times": [600, 630],
        "Series": [
            {
                "ID": service["ID"],
                "Name": "shop_web",
                "CpuCores": [0.5, None],
                "MemoryBytes": [4096.0, None],
                "ReceivedBytesPerS": [1.5, None],
                "SentBytesPerS": [0.0, None],
            }
        ],
        "Missing": [],
    }
    assert node.wanted_history == ({MANAGER_ID: service["ID"]}, 500, 7)


async def test_without_a_name_each_node_has_its_own_history(
    api: HeaderClient, node: MemoryNode
) -> None:
    await api("GET", "/stackyard/usage/history")
    assert node.wanted_history == ({MANAGER_ID: MANAGER_ID}, NOW_S - 3600, 240)
    _, task = await api("GET", "/stackyard/usage/history?task=shop_web-task")
    assert node.wanted_history[0] == {NodeId(MANAGER_ID): "shop_web-task"}, task


async def test_a_deploy_token_sees_its_stacks_and_nothing_of_hosts(api: HeaderClient) -> None:
    _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]})
    api.token = made["Token"]
    _, shown = await api("GET", "/stackyard/usage")
    assert [task["Name"] for task in shown["Tasks"]] == ["shop_web.1"]
    assert [sorted(one) for one in shown["Nodes"]] == [["At", "Hostname", "NodeID"]]
    assert (await api("GET", "/stackyard/usage?service=other_web"))[0] == 404
    assert (await api("GET", "/stackyard/usage/history?service=shop_web"))[0] == 200
    for path in ("", "?node=vm", "?service=other_web", "?task=other_web-task"):
        assert (await api("GET", f"/stackyard/usage/history{path}"))[0] in {403, 404}, path


async def test_a_worker_refers_to_managers(api: HeaderClient, node: MemoryNode) -> None:
    node.become_worker()
    for path in ("/stackyard/usage", "/stackyard/usage/history"):
        assert (await api("GET", path))[0] == 503
