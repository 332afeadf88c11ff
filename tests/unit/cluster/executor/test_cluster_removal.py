"""A node without an agent removes everything of the cluster that it leaves."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import Unavailable
from cluster.executor.executor import remove_cluster
from cluster.executor.mounts.task_files import TaskFiles
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.ids import ClusterId, TaskId


class FakeEngine:
    """Containers by ID, with the cluster that they belong to; one of them cannot be removed."""

    def __init__(self) -> None:
        self.containers = {"task": "ours", "other": "theirs", "stuck": "ours"}

    async def list_networks(self, _: Mapping[str, Sequence[str]]) -> list[dict[str, Any]]:
        return []

    async def list_containers(self, filters: Mapping[str, Sequence[str]]) -> list[dict[str, Any]]:
        [label] = filters["label"]
        return [{"Id": i} for i, c in self.containers.items() if label == f"{CLUSTER_LABEL}={c}"]

    async def remove(self, container: str) -> None:
        if container == "stuck":
            raise Unavailable("the engine hangs")
        del self.containers[container]


async def test_containers_and_secrets_of_the_cluster_are_removed_and_others_kept(
    tmp_path: Path,
) -> None:
    engine, files = FakeEngine(), TaskFiles(tmp_path / "tasks")
    (tmp_path / "tasks" / "t1").mkdir(parents=True)
    assert files.task_ids == (TaskId("t1"),)
    netd = NetworkProcessClient(tmp_path / "netd.sock")
    await remove_cluster(engine, netd, files, ClusterId("ours"))  # type: ignore[arg-type]
    assert engine.containers == {"other": "theirs", "stuck": "ours"}
    assert not files.task_ids
