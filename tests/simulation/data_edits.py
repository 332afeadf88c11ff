"""Judges that the source files of a deployment arrive, or that its command says they do not.

Beside no data they must arrive, also after a rollback. So must those of ``./src`` in a git
repository, whatever caches the program writes there.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_containers import Container, essence_of
from tests.simulation.data_deliveries import sent_files
from tests.simulation.data_hosts import Host
from tests.simulation.data_ledger import EMPTY, LOST_EDIT, Content
from tests.simulation.data_programs import ROW, Files, files_in
from tests.simulation.data_user import Result


class Promise(NamedTuple):
    """The source files of a deployment by their mounted path, and what it has printed and seen.

    `services` are those of its compose file; it promises nothing about others of the stack.
    """

    services: Collection[str]
    files: Mapping[str, Files]
    printed: str
    visible: Mapping[str, Content]


class Edits:
    """What the deployments have promised."""

    def __init__(self, cluster: DataCluster, *, has_git: bool) -> None:
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._has_git = has_git
        self._promises: dict[frozenset[str], Promise] = {}  # by the specs that a deployment made
        self._newest: Promise | None = None

    def visible_writes(self) -> dict[str, Content]:
        """Return the writes of the volumes whose nodes a command can ask now."""
        return {
            name: writes
            for name, writes in list(self._ledger.newest.items())
            if all(self._cluster.hosts[one].leader for one in self._ledger.holders(name))
        }

    def note_end(
        self,
        services: Collection[str],
        files: Mapping[str, Files],
        result: Result,
        visible: Mapping[str, Content],
    ) -> None:
        """Note a deployment of some paths' files, which could see these writes when it began."""
        self._newest = None
        self._promises.pop(self._specs(), None)
        if result.is_done:
            sources = {path: _sources(of_path) for path, of_path in files.items()}
            self._newest = Promise(services, sources, result.printed, visible)
            self._promises[self._specs()] = self._newest

    def forget(self) -> None:
        """Expect no earlier files again, as after a restore of the cluster or ``--overwrite``."""
        self._promises.clear()

    def note_replaced(self, volume: str) -> None:
        """Note that a user has chosen other data; no deployment has the files of a directory."""
        if volume in self._ledger.adopted:
            self._promises.clear()

    def judge(self) -> None:
        promise = self._promises.get(self._specs())
        if promise is None:
            return
        for host, container in self._cluster.settled_containers():
            if container.task.service_name not in promise.services:
                continue
            for path in filter(container.mentions, promise.files):
                self._judge_path(promise, host, container, path)

    def _judge_path(self, promise: Promise, host: Host, container: Container, path: str) -> None:
        place = container.place_of(path)
        volume = place.mounted.use.name if place else ""
        writes = self._ledger.newest.get(volume, EMPTY)
        has_data = bool(writes) or volume in self._ledger.adopted
        if has_data and promise is not self._newest:
            return
        self._cluster.seen["paths judged"] += 1
        found = files_in(host.file_at(place), path) if place else sent_files(container, path)
        wanted = promise.files[path]
        had_data = bool(promise.visible.get(volume))  # a pending --overwrite may have discarded it
        may_be_withheld = (has_data or had_data) and not (path == "src" and self._has_git)
        # Only the task's status can tell of writes that the command could not see.
        is_in_status = container.has_warning and writes != promise.visible.get(volume, EMPTY)
        is_unchecked = container.has_warning and f"./{path} may not arrive" in promise.printed
        # Nobody knows who has written a file of a directory before a task has brought it too.
        never_sent = self._ledger.unseen_files[volume] - self._ledger.sent_files[volume]
        in_doubt = never_sent - wanted.keys()
        for name in sorted((wanted.keys() | _sources(found).keys()) - in_doubt):
            if found.get(name) == wanted.get(name) or ROW in found.get(name, b""):
                continue
            if may_be_withheld and (
                is_in_status or is_unchecked or _is_named(name, promise.printed)
            ):
                self._cluster.seen["edits withheld"] += 1
                continue
            text = f"{container.name} has {found.get(name)!r} in {name}, not {wanted.get(name)!r}"
            self._ledger.fail(LOST_EDIT, text)

    def _specs(self) -> frozenset[str]:
        specs = (one.spec for one in self._cluster.state.services)
        return frozenset(f"{one.name} {essence_of(one.task_template)}" for one in specs)


def _sources(files: Files) -> Files:
    """Leave out what programs have written."""
    return {name: text for name, text in files.items() if ROW not in text and ".pyc" not in name}


def _is_named(name: str, printed: str) -> bool:
    """Whether a command has warned that a file does not arrive; long lists end with "more"."""
    warnings = (line for line in printed.splitlines() if "not arrive" in line)
    return any(f"./{name}" in line or " more " in line for line in warnings)
