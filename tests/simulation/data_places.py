"""Judges that containers find each path with data where it was, unless a deployment has warned.

`data_ledger` follows the writes of one volume. A path can also lose them by getting another volume,
when it is renamed, becomes read-only, or the directory above it is mounted in its place.
"""

from collections.abc import Sequence
from typing import NamedTuple

from cluster.model.services.container import Mount
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_containers import Container
from tests.simulation.data_ledger import HIDDEN_DATA
from tests.simulation.data_user import Result


class _Change(NamedTuple):
    former_volume: str
    text: str


class Places:
    """Where containers have written to some paths."""

    def __init__(self, cluster: DataCluster, paths: Sequence[str]) -> None:
        self._cluster = cluster
        self._paths = paths
        self._volumes: dict[str, str] = {}  # by path
        self._changes: list[_Change] = []  # a deployment that waits has not printed all yet
        self._with_data: set[str] = set()  # these three are volumes, as of the last deployment
        self._only_read: set[str] = set()
        self._named: set[str] = set()

    def note_begin(self) -> None:
        """Note what a deployment can know."""
        self._with_data = {
            name
            for host in self._cluster.hosts.values()
            for name, content in host.storage.reported.items()
            if content == "written" and host.name in self._cluster.ledger.holders(name)
        }
        written = {one.source for one in self._mounts() if not one.read_only}
        self._only_read = {one.source for one in self._mounts()} - written

    def note_end(self, deployment: Result) -> None:
        words = (word for line in deployment.warnings for word in line.split())
        self._named = {word.rstrip(".,;:") for word in words}
        self.judge()

    def note_rollback(self) -> None:
        """Note that the user has asked for earlier mounts."""
        self._volumes.clear()

    def note_start(self, container: Container) -> None:
        if not self._cluster.is_current(container):
            return
        for path in filter(container.mentions, self._paths):
            place = container.place_of(path)
            volume = place.mounted.use.name if place else ""
            former = self._volumes.get(path, volume)
            # Other files in place of those that were only read are an edit, which needs no word.
            is_edit = place is None and former in self._only_read
            if former != volume and former in self._with_data and not is_edit:
                text = f"{container.name} finds ./{path} in {place or 'memory'}, not in {former}"
                self._changes.append(_Change(former, text))
            if is_edit:
                self._volumes.pop(path, None)
            if place is not None and place.mounted.use.is_written:
                self._volumes[path] = volume

    def judge(self) -> None:
        for change in self._changes:
            if change.former_volume not in self._named:
                self._cluster.ledger.fail(HIDDEN_DATA, change.text)
        self._changes.clear()
        unknown = set(self._volumes.values()) - self._with_data
        given_up = (self._named | unknown) - {one.source for one in self._mounts()}
        self._volumes = {path: one for path, one in self._volumes.items() if one not in given_up}

    def _mounts(self) -> list[Mount]:
        containers = (one.spec.task_template.container for one in self._cluster.state.services)
        return [mount for one in containers for mount in one.mounts]
