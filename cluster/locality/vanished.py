"""Decides what follows when a volume is gone from its home, and the cluster has not removed it.

A volume *vanishes* by a removal or a prune on the engine, or with the engine's directory. Its home,
the node with its data, stays recorded, so its tasks wait (`places`). The leader learns of the loss
only with the node's next report. So each task is sent with the volumes that it must find, and the
node refuses it rather than have the engine make an empty one.
"""

from collections.abc import Mapping
from typing import Final

from cluster.locality.caches import is_cache
from cluster.locality.storage import mounted_by
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import has_own_data
from cluster.model.volumes.volume import UNWRITTEN, NodeVolume, VolumeHome
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import UNADOPTED_LABEL

NEEDED_VOLUMES_LABEL: Final = "com.stackyard.needed-volumes"
"""Has the `needed_volumes` of a task, separated by spaces, among the labels of its service.

The leader adds it when it sends the task to a node, so no spec and no stored task has it.
"""


def may_begin_empty(state: ClusterState, name: str, home: VolumeHome) -> bool:
    """Whether tasks may have a volume made anew if its home lacks it."""
    return home.may_create or home.content in UNWRITTEN or is_cache(state, name)


def is_missed(state: ClusterState, last: NodeVolume, home: VolumeHome) -> bool:
    """Whether tasks must wait if a volume vanishes; `last` is its home's last report of it."""
    if may_begin_empty(state, last.name, home) or not last.has_own_data:
        return False
    return not last.is_empty or home.origin is not None  # a restored dump is read at the next start


def is_namesake(home: VolumeHome, last: NodeVolume | None, volume: NodeVolume) -> bool:
    """Whether a volume on a home is an empty one that was made in place of the data.

    One with files counts as the data, which a user may have put back. If no report has shown the
    volume as gone, the labels give a new one away, since those of a volume never change.
    """
    if not volume.is_empty or not volume.has_own_data or home.may_create:
        return False
    if home.has_vanished:
        return True
    if last is None or last.is_empty or home.hold is not None:
        return False
    return last.created_at != volume.created_at and last.labels != volume.labels


def needed_volumes(state: ClusterState, task: Task) -> list[str]:
    """Return the volumes of a task that its node must already have, sorted."""
    homes: Mapping[str, VolumeHome] = state.cluster.volume_homes if state.cluster else {}
    node = state.node(task.node_id)
    mounted = {storage.name for storage, mount in mounted_by(task) if has_own_data(mount)}
    needed = []
    for name in sorted(mounted & homes.keys()):
        home = homes[name]
        if node is None or home.node_id != node.id or may_begin_empty(state, name, home):
            continue
        last = next((one for one in node.volumes or () if one.name == name), None)
        # The volume for data that is still in one of the engine's own is made with the next task.
        if last is None or (is_missed(state, last, home) and UNADOPTED_LABEL not in last.labels):
            needed.append(name)
    return needed
