"""The containers of `data_simulation`: what each one has mounted, and where it finds a path."""

import asyncio
import posixpath
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.model.services.container import Mount
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import Archive
from tests.simulation.data_compose_file import PROJECT
from tests.simulation.data_ledger import Use


class Mounted(NamedTuple):
    """A mount of a container, and the ledger's view of it."""

    mount: Mount
    use: Use
    is_anonymous: bool = False


class MountedPath(NamedTuple):
    """Where a container has a path of the project: at `inside` in the storage of a mount."""

    mounted: Mounted
    inside: str

    def __str__(self) -> str:
        return posixpath.join(self.mounted.use.name, self.inside).rstrip("/")


@dataclass
class Container:
    """A task as its node knows it."""

    task: Task
    mounts: list[Mounted] = field(default_factory=list)  # once it is prepared
    state: TaskState = TaskState.ASSIGNED
    reported: TaskState = TaskState.ASSIGNED
    has_run: bool = False
    is_dismissed: bool = False  # the managers have forgotten the task
    has_outlived_cluster: bool = False  # it has run since before a restore
    stops_at_s: float = 0.0
    lease_ends: asyncio.TimerHandle | None = field(default=None, repr=False)
    archives: dict[str, Archive] = field(default_factory=dict)  # by their targets
    has_warning: bool = False  # its status says that files were withheld

    @property
    def name(self) -> str:
        return task_name(self.task)

    @property
    def is_wanted(self) -> bool:
        """Whether it is to run; the managers can also end a task by rejecting it."""
        return self.task.is_active and not self.is_dismissed

    @property
    def uses(self) -> list[Use]:
        return [one.use for one in self.mounts]

    def mentions(self, path: str) -> bool:
        """Whether it has a path of the project at all, in whatever form."""
        sent = extensions_of(self.task.spec).container.project_files
        targets = (*(one.mount.target for one in self.mounts), *(one.target for one in sent))
        return any(is_within(f"{PROJECT}/{path}", target) for target in targets)

    def place_of(self, path: str) -> MountedPath | None:
        """Return where a path of the project is; None unless a volume or a bind mount shows it."""
        wanted = f"{PROJECT}/{path}"
        above = [one for one in self.mounts if is_within(wanted, one.mount.target)]
        if not above:
            return None
        deepest = max(above, key=lambda one: len(one.mount.target))
        options = deepest.mount.volume_options
        inside = (options.subpath if options else "") + wanted.removeprefix(deepest.mount.target)
        return MountedPath(deepest, inside.strip("/"))


def task_name(task: Task) -> str:
    return f"{task.service_name}.{'run' if task.one_off else task.slot}"


def essence_of(spec: TaskSpec) -> str:
    """Return what tells the specs of two deployments apart, and survives scaling and restarts."""
    container = spec.container
    mounts = [(one.source, one.target, one.read_only) for one in container.mounts]
    return f"{container.image} {mounts} {[one.secret_name for one in container.secrets]}"


def name_of(mount: Mount, slot: int) -> str:
    """Return the volume or path that a mount has in a slot."""
    return mount.source.replace("{{.Task.Slot}}", str(slot))


def labels_of(mount: Mount) -> dict[str, str]:
    return dict(mount.volume_options.labels or {}) if mount.volume_options else {}
