"""Applies the rules of retention to the records of many runs, without files."""

from collections.abc import Collection, Iterable
from typing import Any

from msgspec.structs import replace

from cluster.features.backups.rules.expiry import expired_backups
from cluster.features.backups.rules.extras import after_run
from cluster.features.backups.rules.groups import backups_of, current_backups, groups_of
from cluster.features.backups.rules.thinning import DAY_NS, HOUR_NS
from cluster.locality.homes import homes_of
from cluster.locality.replaced_data import note_replaced
from cluster.model.ids import NodeId
from cluster.model.volumes.volume import VolumeBackup, VolumeHome
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.features.backups.backup_lab import NAMES
from tests.unit.cluster.features.backups.stack_lab import stack_service
from tools.support.builders import make_cluster, make_node

MINUTE_NS = HOUR_NS // 60
HOME = VolumeHome(node_id=NodeId("a"), node_name="a")


class History:
    """Two services of a stack have one volume each on node a, and node b keeps their backups."""

    def __init__(self, *, has_room: bool = True, **policy: Any) -> None:
        self.has_room = has_room  # without room, b gives up each extra backup at once
        self.now = 20_000 * DAY_NS
        self.store = MemoryStore(replace(make_cluster(), volume_homes=dict.fromkeys(NAMES, HOME)))
        self.store.put(make_node("a"), make_node("b"))
        self.ask(**policy)

    @property
    def state(self) -> ClusterState:
        return self.store.view()

    def ask(self, **policy: Any) -> None:
        self.store.put(*(stack_service(name, name, **policy) for name in NAMES))

    def backups(self, name: str = "data") -> list[VolumeBackup]:
        return backups_of(self.state, name)

    def run(
        self, after_ns: int, changed: Collection[str] = NAMES, failed: Collection[str] = ()
    ) -> VolumeBackup:
        """Back up after some time, and return the newest backup of `data`."""
        self.now += after_ns
        new = [self._record(name, changed) for name in NAMES if name not in failed]
        made = {(backup.volume,): {"b": [backup]} for backup in new}
        groups = (group for group in groups_of(self.state) if group.names in made)
        fates = [fate for group in groups for fate in after_run(self.state, group, made)]
        marked = (replace(fate.backup, is_extra=fate.becomes == "extra") for fate in fates)
        self.report([*marked, *new], [fate.backup for fate in fates if fate.becomes == "removed"])
        if not self.has_room:
            self.report((), [one for name in NAMES for one in self.backups(name) if one.is_extra])
        self.expire()
        return self.backups()[-1]

    def expire(self) -> None:
        self.report((), [backup for _, backup in expired_backups(self.state, self.now)])

    def restore(self, origin: VolumeBackup | None) -> None:
        """Give `data` a backup, or with None an archive or a snapshot."""
        self.now += MINUTE_NS
        former = homes_of(self.state)
        self.set_home(generation=0, origin=origin, replaced=(), restore_test=None)
        tx = Transaction(self.state, self.now)
        note_replaced(tx, former, ["data"])
        self.store.put(tx.state.cluster)

    def set_home(self, name: str = "data", **members: Any) -> None:
        homes = dict(homes_of(self.state))
        homes[name] = replace(homes[name], **members)
        self.store.put(replace(self.state.cluster, volume_homes=homes))

    def report(self, new: Iterable[VolumeBackup], removed: Iterable[VolumeBackup] = ()) -> None:
        node = self.state.node(NodeId("b"))
        kept = {(backup.volume, backup.id): backup for backup in (*node.backups, *new)}
        for backup in removed:
            del kept[backup.volume, backup.id]
        self.store.put(replace(node, backups=tuple(kept.values())))

    def _record(self, name: str, changed: Collection[str]) -> VolumeBackup:
        generation = homes_of(self.state)[name].generation
        if generation and name not in changed:
            return replace(current_backups(self.state, name)[-1], taken_at=self.now)
        self.set_home(name, generation=generation or self.now)
        return VolumeBackup(
            volume=name,
            id=f"r{self.now}",
            generation=generation or self.now,
            taken_at=self.now,
            same_since=self.now,
        )
