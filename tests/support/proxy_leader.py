"""Runs the leader's part of the reverse proxy beside the API in memory, with one replica."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from cluster.features.proxy.feature import PROXY
from cluster.features.proxy.leader import ProxyKeeper
from cluster.features.proxy.node import WriteFiles, write_files
from cluster.model.services.endpoint import ServiceEndpoint, VirtualIp
from cluster.model.tasks.task import ContainerStatus
from cluster.store.transaction import Transaction
from stack.engine_api.proxy import SERVICE
from tests.compat.memory_node import MemoryNode
from tools.support.builders import counting_ids, make_network, make_task


def start_replica(tx: Transaction) -> None:
    """Give the proxy a running task with the ID "task", and its ports."""
    service = tx.state.service_by_name(SERVICE)
    tx.update(replace(service, endpoint=ServiceEndpoint(ports=service.spec.ports)))
    task = make_task("task", service, node="added1")
    status = replace(task.status, container=ContainerStatus(container_id="c"))
    tx.create(replace(task, status=status))


def allocate(tx: Transaction, name: str = "shop_web") -> None:
    """Give a service the loopback address in the ingress network."""
    if not any(one.spec.ingress for one in tx.state.networks):
        made = make_network("ingress")
        tx.create(replace(made, spec=replace(made.spec, ingress=True)))
    addresses = tuple(
        VirtualIp(network_id=one.id, address="127.0.0.1") for one in tx.state.networks
    )
    endpoint = ServiceEndpoint(virtual_ips=addresses)
    tx.update(replace(tx.state.service_by_name(name), endpoint=endpoint))


@asynccontextmanager
async def leading(node: MemoryNode, root: Path, clock: Any) -> AsyncIterator[SimpleNamespace]:
    """Run the feature's duty, and yield its manager; the replica's node writes below `root`."""

    async def exchange(_: object, step: WriteFiles, data: bytes) -> None:
        async def sent() -> AsyncIterator[bytes]:
            yield data

        await write_files(root, step, sent(), None)

    def add(keeper: ProxyKeeper) -> ProxyKeeper:
        node.leading_part = lambda kind: keeper if kind is ProxyKeeper else node.part(kind)
        return keeper

    manager = SimpleNamespace(
        store=node.store(),
        clock=clock,
        new_id=counting_ids("kept"),
        requests=SimpleNamespace(exchange=exchange),
        engine_socket=None,
        add=add,
        duties=[],
        findings=[],
    )
    PROXY.on_manager(manager)
    await node.store().update(start_replica)
    duty, *_ = manager.duties
    async with running(duty()):
        yield manager


@asynccontextmanager
async def running(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    """Run something beside a test; unlike a task group, this may end in another task."""
    task = asyncio.ensure_future(work)
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


def run_tasks(tx: Transaction) -> None:
    """Give each service other than the proxy one running task of its present spec, and no other."""
    for service in tx.state.services:
        if service.spec.name == SERVICE:
            continue
        name = f"{service.spec.name}.{service.spec_version}"
        tasks = list(tx.state.tasks_of_service(service.id))
        if [task.id for task in tasks] != [name]:
            for task in tasks:
                tx.delete(task)
            tx.create(make_task(name, service, node="added1"))
