"""Says when a service of `data_simulation` may go on without a volume, with no user asking for it.

* The volume of a path may be left on a node that is lost or drained, if that node's last report
  said that it had only the project's files.
* So may an anonymous volume that was not reported as written.
* One that was may be left by a service without other storage, if its node was removed or has been
  down for longer than a reboot takes, or if it is drained and a drain or a deployment has named
  the volume.
* A restored cluster does not wait for an anonymous volume that was made after its backup.

What the node has in such a volume must be set aside, which `data_ledger` checks.
"""

from collections.abc import Iterator

from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS
from cluster.store.state import ClusterState
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_compose_file import VOLUMES
from tests.simulation.data_hosts import Host
from tests.simulation.data_ledger import HIDDEN_DATA
from tests.simulation.data_programs import files_in
from tests.simulation.data_scenarios import Scenario
from tests.simulation.data_user import User

REBOOT_NS = 60 * SECOND_NS


class Losses:
    """Tells the ledger of the volumes that are left behind by these rules."""

    def __init__(self, scenario: Scenario, cluster: DataCluster, user: User) -> None:
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._has_named_volume = bool(VOLUMES.keys() & scenario.sources)
        self._renewed: set[str] = set()  # their new hosts may not have reported them yet
        self._drained: set[str] = set()  # the command that has to name them may not have ended
        self._unknown: set[tuple[str, str]] = set()  # to a restored cluster, with their hosts
        self._user = user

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
        for host in self._cluster.hosts.values():
            for name in self._volumes_of(task, host) if host is not target else ():
                holders = self._ledger.holders(name)
                # The target has the newest data, or a user has chosen what it has.
                has_its_data = self._ledger.may_use(name, target.name)
                is_old_copy = bool(holders) and (has_its_data or host.name not in holders)
                if not is_old_copy and self._may_leave(name, host):
                    self._renewed.add(name)
                    self._ledger.leave(name, host.name)
                    self._cluster.seen["volumes left behind"] += 1

    def judge(self) -> None:
        """Judge that commands have named the data that was left on drained nodes."""
        for name in sorted(self._drained):
            if not any(name in line and "without" in line for line in self._user.warnings):
                self._ledger.fail(HIDDEN_DATA, f"a service leaves {name} on a drained node")
        self._drained.clear()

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

    def _may_leave(self, name: str, host: Host) -> bool:
        if (name, host.name) in self._unknown and not host.has_reported:
            return True
        node = self._cluster.state.node(host.node_id)
        if node is not None and node.keeps_tasks:
            return False
        reported = host.storage.reported.get(name)
        if host.storage.is_of_path(name):
            return reported == "given" or (reported != "written" and name in self._renewed)
        if not host.storage.is_anonymous(name):
            return False
        if reported != "written":
            return True
        if self._has_named_volume:
            return False
        if node is None:
            return True
        if node.spec.availability == "drain":
            self._drained.add(name)
            return True
        down_ns = self._cluster.clock.now() - node.status.since
        return node.status.state == "down" and down_ns >= REBOOT_NS
