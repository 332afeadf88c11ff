"""Lets Compose write to the checkout on a node, and judges what deployments from there make of it.

If the path's volume has no data, services must go on with the directory's. If it has, the
deployment must be refused until the user has chosen.
"""

import re
from typing import NamedTuple

from cluster.engine.volume_directory import source_of
from tests.simulation.data_checkouts import Checkout
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_compose_file import STACK, ComposeFile
from tests.simulation.data_ledger import EMPTY, OLDER_DATA, TWO_PLACES, Content
from tests.simulation.data_programs import PROGRAMS, files_in, row_of, rows_in
from tests.simulation.data_user import WRONG_USAGE, Result


class Expected(NamedTuple):
    """The paths that a deployment must refuse, take from the directory, and take from the volume."""

    contested: tuple[str, ...] = ()
    taken: tuple[str, ...] = ()
    declined: tuple[str, ...] = ()


class NodeDirectory:
    """The project's directory on a node."""

    def __init__(self, cluster: DataCluster, checkout: Checkout, file: ComposeFile) -> None:
        self.unsettled: dict[str, Content] = {}  # the writes of Compose, by path
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._checkout = checkout
        self._storage = cluster.hosts[checkout.hostname].storage
        self._file = file
        self.declined: set[str] = set()  # the paths for which the user has chosen the volume
        self._due: dict[str, Content] = {}  # the writes that containers are about to get

    def is_in_use(self) -> bool:
        """Whether a volume has taken over some of it, or had when the host last reported."""
        if any(self._storage.reported_directories.values()):
            return True
        return any(source_of(self._storage.top(name)) for name in self._storage.volumes)

    def write_with_compose(self, path: str) -> None:
        number = self._ledger.next_write()
        writer = self._cluster.writer(row_of(number))
        if path in PROGRAMS:
            PROGRAMS[path](writer, self._checkout.top / path)
        else:
            writer.append(self._checkout.top / path / "app.log")
        self.unsettled[path] = self.unsettled.get(path, EMPTY) | {number}

    def expect(self, options: str) -> Expected:
        """Return what a deployment from here has to do, and allow that."""
        declined = re.findall(r"--use-volume \./(\S+)", options)
        chosen = re.findall(r"--use-directory \./(\S+)", options)
        with_data = [one for one in self.unsettled if self._counts(one)]
        with_data = [one for one in with_data if one not in (*chosen, *declined)]
        contested = tuple(one for one in with_data if self._has_known_data(volume_of(one)))
        taken = (*chosen, *(one for one in with_data if one not in contested))
        for path in taken:
            self._ledger.accept(volume_of(path), self._checkout.hostname)
        self._ledger.may_set_aside = {volume_of(path) for path in chosen}
        return Expected(contested, taken, tuple(declined))

    def note_end(self, expected: Expected, deployment: Result) -> None:
        self._ledger.may_set_aside = set()
        if deployment.code != WRONG_USAGE:
            self.declined.update(expected.declined)
        if deployment.is_done:
            for path in expected.contested:
                self._ledger.fail(TWO_PLACES, f"./{path} has data on the node and in a volume")
        hosts = self._cluster.hosts.values()
        for path in expected.taken:
            volume = volume_of(path)
            takers = [one for one in hosts if volume in one.storage.taken_over]
            if takers:
                self._cluster.seen["directories taken over"] += 1
                self._ledger.adopt(volume, takers[0].name, self.unsettled.pop(path, EMPTY))
            elif deployment.is_done:
                self._due[path] = self.unsettled.pop(path, EMPTY)
        for host in hosts:
            host.storage.taken_over.clear()

    def judge(self) -> None:
        """Judge that a directory which was not taken over has been copied."""
        for host, container in self._cluster.settled_containers() if self._due else ():
            for path, writes in self._due.items():
                place = container.place_of(path)
                if place is not None and not writes <= rows_in(files_in(host.file_at(place))):
                    text = f"{container.name} lacks what Compose has written to ./{path}"
                    self._ledger.fail(OLDER_DATA, text)
        self._due.clear()

    def _counts(self, path: str) -> bool:
        """Whether the file lets services write to a path, and its data here is still in question."""
        is_written = f"./{path}" not in self._file.read_only | self._file.renamed
        return is_written and path not in self.declined

    def _has_known_data(self, volume: str) -> bool:
        hosts = (self._cluster.hosts[one] for one in self._ledger.holders(volume))
        return any(one.leader or one.storage.reported.get(volume) == "written" for one in hosts)


def volume_of(path: str) -> str:
    """Return the name of a path's volume, as the manual explains it."""
    return f"{STACK}_{'file' if '.' in path else 'dir'}-{path.replace('/', '--')}"
