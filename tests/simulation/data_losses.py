"""Says when a service of `data_simulation` may go on without a volume, with no user asking for it.

A volume with a write is never left, whatever its name, except in these cases:

* It is the ``VOLUME`` of a cache that has no mount, and its node is removed, or down for longer
  than a reboot takes, or has lost the volume.
* No report can have told the managers of its first write: it is anonymous or of a project's path,
  the node's last report did not call it written, and the node has been out of touch ever since and
  is down, drained or removed.
* Such a write is of a task that still runs on a drained node, and the file asks for start-first.
* It is anonymous, the cluster was restored from a backup that is older than the volume, and its
  node has not reported to that cluster.

What the node has in such a volume must be set aside or used again, which `data_ledger` checks.
"""

from collections.abc import Iterator

from cluster.model.nodes.node import Node
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS
from cluster.store.state import ClusterState
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_compose_file import CACHE, STACK
from tests.simulation.data_hosts import Host
from tests.simulation.data_programs import files_in
from tests.simulation.data_scenarios import Scenario

REBOOT_NS = 60 * SECOND_NS


class Losses:
    """Tells the ledger of the volumes that are left behind by these rules."""

    def __init__(self, scenario: Scenario, cluster: DataCluster) -> None:
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._has_bare_cache = scenario.project.get(CACHE) == ("VOLUME",)
        self._starts_first = scenario.order == "start-first"
        self._renewed: set[str] = set()  # their new hosts may not have reported them yet
        self._unknown: set[tuple[str, str]] = set()  # to a restored cluster, with their hosts

    def note_restore(self, backup: ClusterState) -> None:
        """Note the anonymous volumes that no node had reported when a backup was taken."""
        known = {volume.name for node in backup.nodes for volume in node.volumes or ()}
        self._unknown = {
            (name, host.name)
            for host in self._cluster.hosts.values()
            for name in host.storage.volumes
            if host.storage.is_anonymous(name) and name not in known
        }

    def note_assigned(self, target: Host, task: Task) -> None:
        """Look at the volumes that a task leaves on other hosts."""
        for name in filter(target.storage.is_anonymous, self._volumes_of(task, target)):
            self._ledger.take_back(name, target.name)
        for host in self._cluster.hosts.values():
            for name in self._volumes_of(task, host) if host is not target else ():
                holders = self._ledger.holders(name)
                # The target has the newest data, or a user has chosen what it has.
                has_its_data = self._ledger.may_use(name, target.name)
                is_old_copy = bool(holders) and (has_its_data or host.name not in holders)
                if not is_old_copy and (reason := self._reason_to_leave(name, host)):
                    self._renewed.add(name)
                    self._ledger.leave(name, host.name)
                    self._cluster.seen[f"volumes left {reason}"] += 1

    def is_cache(self, name: str) -> bool:
        of_cache = (f"{STACK}_{CACHE}.", f"{STACK}_{CACHE}2.")  # a rename leaves it a cache
        return self._has_bare_cache and name.startswith(of_cache)

    def is_known_as_data(self, name: str, host: Host) -> bool:
        """Whether a report has told the managers of the data in a volume."""
        return host.storage.has_reported_files(name) and not self._is_unreported(name, host)

    def services_without_data(self, host: Host) -> list[str]:
        """Return the services on a host that have nothing there but the project's files."""
        for name in host.storage.volumes:
            top = host.storage.top(name)
            is_unwritten = not host.storage.has_writes(name) and name not in self._ledger.adopted
            has_files = host.storage.is_of_path(name) and files_in(top)
            if not (is_unwritten and (has_files or host.storage.is_anonymous(name))):
                return []
        wanted = (one for one in host.running() if one.is_wanted and not one.task.one_off)
        return sorted({one.task.service_name for one in wanted})

    def _volumes_of(self, task: Task, host: Host) -> Iterator[str]:
        mounted = {mount.source for mount in task.spec.container.mounts}
        for name in host.storage.volumes:
            is_of_slot = name.startswith(f"{task.service_name}.{task.slot}-")
            if name in mounted or (is_of_slot and host.storage.is_anonymous(name)):
                yield name

    def _reason_to_leave(self, name: str, host: Host) -> str:
        """Return why a task may go on without a host's volume; "" if it may not."""
        if (name, host.name) in self._unknown and not host.has_reported:
            return "after a restore"
        node = self._cluster.state.node(host.node_id)
        if self.is_cache(name) and self._is_away_for_long(node):
            return "by caches"
        if (node is not None and node.keeps_tasks) or not self._is_unreported(name, host):
            return ""
        if not host.storage.has_writes(name):
            return "unwritten"
        is_drained = node is not None and node.spec.availability == "drain"
        if is_drained and self._starts_first and host.users_of(name):
            return "with an unreported write, by start-first"
        is_down = node is None or node.status.state == "down"
        is_lost = host.leader is None and (is_down or not host.is_connected)
        return "with a write that no report could carry" if is_lost else ""

    def _is_unreported(self, name: str, host: Host) -> bool:
        """Whether all that the managers have heard of a volume lets another node make it anew."""
        reported = host.storage.last_heard(name)
        if host.storage.is_of_path(name):
            return reported == "given" or (reported != "written" and name in self._renewed)
        return host.storage.is_anonymous(name) and reported != "written"

    def _is_away_for_long(self, node: Node | None) -> bool:
        if node is None:
            return True
        down_ns = self._cluster.clock.now() - node.status.since
        return node.status.state == "down" and down_ns >= REBOOT_NS
