"""A project that the real ``stack`` deploys to a simulated cluster; tests write for its containers."""

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from cluster.model.ids import SecretId
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.host_paths import held_paths_labels
from stack.engine_api.project_files import unpack
from tests.simulation.data_cluster import DataCluster


class Shop:
    """A stack, and the checkouts from which it is deployed."""

    def __init__(self, cluster: DataCluster) -> None:
        self.cluster = cluster
        self.root = cluster.root
        self.here = self.root / "first"

    def write(self, files: Mapping[str, str], top: Path | None = None) -> None:
        for name, text in files.items():
            file = (top or self.here) / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            self.cluster.writer(b"").stamp(file)

    def commit(self, *paths: str) -> None:
        for words in (("init", "-q"), ("add", *paths)):
            subprocess.run(["git", *words], cwd=self.here, check=True)

    def describe(self, volumes: Any = None, **services: Any) -> None:
        """Write the compose file; a list stands for a service with these mounts."""
        usual: dict[str, Any] = {"image": "i", "network_mode": "none"}
        whole = {
            name: usual | ({"volumes": one} if isinstance(one, list) else one)
            for name, one in services.items()
        }
        project = {"name": "shop", "services": whole, "volumes": volumes or {}}
        self.write({"compose.yml": json.dumps(project)})

    def work_on(self, machine: str) -> None:
        self.cluster.hostname = machine

    def move(self, name: str, *, machine: str = "laptop") -> None:
        """Go on in a copy of the project."""
        self.here = shutil.copytree(self.here, self.root / name)
        self.work_on(machine)

    def stack(self, *arguments: str, code: int | None = 0) -> str:
        found, printed = self.cluster.type(arguments)
        assert code in {None, found}, printed
        self.cluster.run_for(3)
        assert not self.cluster.errors
        return printed

    def deploy(self, *options: str, code: int | None = 0, **services: Any) -> str:
        if services:
            self.describe(**services)
        usual = ("--resolve-image", "never", "--stable", "0", "--prune", "--timeout", "30s")
        file = str(self.here / "compose.yml")
        return self.stack("deploy", "-c", file, *usual, *options, code=code)

    def follow(self, printed: str, option: str) -> str:
        """Run the printed command that has an option."""
        (command,) = re.findall(rf"`stack deploy ({option}[^`]*)`", printed)
        return self.deploy(*shlex.split(command))

    def deploy_as_0_4_0(self, service: str, node: str, *mounts: str) -> None:
        """Deploy as that release did on a node: writable paths are bind mounts that hold it."""
        pairs = [one.split(":") for one in mounts]
        sources = {str(self.here / path): self.cluster.hosts[node].node_id for path, _ in pairs}
        usual = {"deploy": {"labels": held_paths_labels(sources)}}
        elsewhere, self.here = self.here, self.root / "elsewhere"
        self.deploy(**{service: usual | {"volumes": [f"{elsewhere / p}:{t}" for p, t in pairs]}})
        self.here = elsewhere
        self.describe(**{service: list(mounts)})

    def tasks(self, service: str) -> list[Task]:
        tasks = (one for one in self.cluster.state.tasks if one.service_name == f"shop_{service}")
        return [one for one in tasks if one.is_wanted and one.status.state is TaskState.RUNNING]

    def task_ids(self, *services: str) -> list[str]:
        return [task.id for one in services for task in self.tasks(one)]

    def nodes(self, *services: str) -> set[str]:
        return {task.node_id[:2] for one in services for task in self.tasks(one)}

    def mounts(self, service: str) -> dict[str, str]:
        """Return the source at each target, with its subpath."""
        return {
            one.target: f"{one.source}/{one.volume_options.subpath}".rstrip("/")
            if one.volume_options
            else one.source.removeprefix(str(self.root))
            for one in self.tasks(service)[0].spec.container.mounts
        }

    def archived(self, service: str) -> dict[str, str]:
        """Return the files in the archives of a service, by their path in the project."""
        references = self.tasks(service)[0].spec.container.secrets
        secrets = (self.cluster.state.secret(SecretId(one.secret_id)) for one in references)
        entries = (entry for one in secrets if one for entry in unpack(one.spec.data))
        files = (one for one in entries if one.kind == "file")
        return {f"{one.top}/{one.path}".rstrip("/"): one.content.decode() for one in files}

    def sent(self, service: str) -> dict[str, str]:
        settings = extensions_of(self.tasks(service)[0].spec).container
        return {one.target: one.path for one in settings.project_files}

    def files(self, volume: str) -> dict[str, str]:
        top = self._storage(volume).top(volume)
        found = (one for one in top.rglob("*") if one.is_file() and ".stackyard" not in one.name)
        return {str(one.relative_to(top)): one.read_text() for one in found}

    def container_writes(self, volume: str, files: Mapping[str, str]) -> None:
        storage = self._storage(volume)
        self.write(files, storage.top(volume))
        storage.look_soon(volume)
        self.cluster.run_for(3)

    def container_deletes(self, volume: str, name: str) -> None:
        (self._storage(volume).top(volume) / name).unlink()

    def _storage(self, volume: str) -> Any:
        assert self.cluster.state.cluster is not None
        host = self.cluster.host_of(self.cluster.state.cluster.volume_homes[volume].node_id)
        assert host is not None
        return host.storage


@pytest.fixture
def shop() -> Iterator[Shop]:
    cluster = DataCluster({"h1": 0, "h2": 0, "h3": 0})
    with cluster.running():
        yield Shop(cluster)
