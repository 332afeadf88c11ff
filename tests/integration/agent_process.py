"""An agent in its own process, to be killed: agent_process.py ENGINE_SOCKET DIRECTORY TASK_JSON."""

import asyncio
import sys
from pathlib import Path

import msgspec

from cluster.agent.node_networks import NodeNetworks
from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.worker import Worker
from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.executor.engine_networks import EngineNetworks
from cluster.executor.executor import DockerExecutor
from cluster.model.ids import ClusterId
from cluster.model.tasks.task import Task
from cluster.rpc.messages import AssignmentsMessage
from cluster.runtime.clock import SystemClock
from tools.support.local_states import local_state


async def main(socket: Path, directory: Path, task: Task) -> None:
    async with Engine(socket) as engine, asyncio.TaskGroup() as group:
        files = TaskDependencies()
        cluster_id = ClusterId("testcluster")
        made = EngineNetworks(engine, cluster_id)
        networks = NodeNetworks(
            NetworkProcessClient(directory / "no network process"), made.remove_unused
        )
        executor = DockerExecutor(
            engine, cluster_id, files, directory / "files", directory, networks, made
        )
        worker = Worker(executor, local_state(directory), SystemClock(), files, networks)
        group.create_task(executor.run())
        group.create_task(worker.run())
        await asyncio.sleep(0)
        worker.apply(AssignmentsMessage(sequence=0, is_complete=True, tasks=(task,)))


if __name__ == "__main__":
    asyncio.run(
        main(Path(sys.argv[1]), Path(sys.argv[2]), msgspec.json.decode(sys.argv[3], type=Task))
    )
