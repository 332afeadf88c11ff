"""An agent keeps its session over a slow link to its manager, over real sockets."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.agent.session import Session
from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.worker import Worker
from cluster.daemon.process import new_id
from cluster.dispatcher.log_broker import LogBroker
from cluster.model.ids import ConfigId, NodeId, ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.services.container import ConfigReference, ContainerSpec
from cluster.model.services.secrets_configs import Config, ConfigSpec
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import SessionMessage
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import SESSION_OPTIONS
from cluster.runtime.clock import SystemClock
from tests.support.memory_store import MemoryStore
from tests.support.slow_link import SlowLink
from tests.unit.cluster.dispatcher.peers import CLUSTER, new_dispatcher, node
from tools.bench.idle_executor import IdleExecutor
from tools.support.fake_networks import no_networks
from tools.support.identities import credentials
from tools.support.local_states import local_state

FAR = 10e6 / 8, 0.1
"""10 Mbit/s, and 200 ms there and back."""

TASKS = 500
CONFIGS = tuple(f"c{number}" for number in range(8))
CONFIG_BYTES = 1000 * 1024 - 1
"""All of them take 6.5 s: more than an agent waits for the answer to a heartbeat."""


def config(name: str) -> Config:
    data = random.Random(name).randbytes(CONFIG_BYTES)
    return Config(id=ConfigId(name), meta=Meta(), spec=ConfigSpec(name=name, data=data))


def task(number: int) -> Task:
    files = tuple(ConfigReference(config_id=name, config_name=name) for name in CONFIGS)
    return Task(
        id=TaskId(f"t{number:03}"),
        meta=Meta(),
        service_id=ServiceId("web"),
        service_name="web",
        slot=number,
        node_id=NodeId("w1"),
        spec=TaskSpec(container_spec=ContainerSpec(image="web", configs=files)),
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=TaskState.ASSIGNED),
    )


@asynccontextmanager
async def manager(store: MemoryStore) -> AsyncIterator[str]:
    """Lead over `store`, behind the link."""
    clock = SystemClock()
    dispatcher = new_dispatcher(store, clock)
    server = RpcServer(credentials("m1", "manager"), clock=clock, leader_addr=str)
    dispatcher.serve_on(server)
    LogBroker(store, clock=clock, new_id=new_id).serve_on(server)
    async with (
        asyncio.TaskGroup() as group,
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        SlowLink(*FAR).to(host, port) as (far_host, far_port),
    ):
        duty = group.create_task(dispatcher.run())
        await asyncio.sleep(0)
        yield f"{far_host}:{far_port}"
        duty.cancel()


@pytest.mark.slow
async def test_an_agent_keeps_its_session_while_many_tasks_and_large_files_arrive(
    tmp_path: Path,
) -> None:
    store = MemoryStore(
        CLUSTER, node("w1"), *map(config, CONFIGS), *map(task, range(TASKS)), clock=SystemClock()
    )
    executor = IdleExecutor("w1")
    worker = Worker(
        executor, local_state(tmp_path), SystemClock(), TaskDependencies(), no_networks()
    )
    own = credentials("w1", "worker")
    received: list[SessionMessage] = []
    async with manager(store) as addr, asyncio.TaskGroup() as group, asyncio.timeout(120):
        session = Session(
            worker,
            lambda to: NodeChannel(to, own, options=SESSION_OPTIONS),
            executor,
            SystemClock(),
            random.Random(1),
            seeds=(addr,),
            addr="10.0.0.9",
            manager_addr="",
            on_message=received.append,
        )
        running = [group.create_task(worker.run()), group.create_task(session.run())]
        while any(one.status.state is not TaskState.RUNNING for one in store.view().tasks):
            assert len({message.session_id for message in received}) <= 1
            await asyncio.sleep(0.05)
        assert len({message.session_id for message in received}) == 1
        for part in running:
            part.cancel()
