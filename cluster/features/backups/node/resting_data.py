"""Lets a backup read a volume in place while it *rests*, that is, while no container uses it.

That needs no room for a mirror. If the data changes after all, the backup differs from its digest,
and the node that was to keep it refuses it. `steps` sends the data as it sends a mirror.
"""

from pathlib import Path

from cluster.engine.delivery_records import put_record_inside
from cluster.engine.volume_directory import data_of_aside
from cluster.features.backups.node.mirror_digests import MirrorDigests
from cluster.features.backups.restore_steps import LendResting
from cluster.features.volumes.node.confinement import check_mounts
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.handlers import Received, clean_up, stay
from cluster.features.volumes.node.mirror import Mirror
from cluster.features.volumes.node.pending_dumps import check_restored
from cluster.features.volumes.node.programs import Send
from cluster.features.volumes.node.steps import VolumeSteps
from stack.engine_api.volume_markers import MIRROR_PREFIX


class RestingData(Mirror):
    """A mirror whose files are the data itself. It is never updated, and removes only digests."""

    def __init__(self, root: Path, directory: Path, source: str) -> None:
        """Read the data `root` of the volume `source`, and keep its digests in `directory`."""
        super().__init__(root, directory, notes_changes=False)
        self.files = root
        self.source = source
        self.digests = MirrorDigests(self, directory)


async def lend_resting(volumes: VolumeSteps, step: LendResting, _: Received, send: Send) -> None:
    """Offer resting data to the other steps of a backup, until the leader ends this one."""
    await volumes.pauses.check_unused([step.source])
    top = await volumes.root(step.source)
    root = await in_thread(data_of_aside, top)
    check_restored(root, step.source)
    await in_thread(check_mounts, root)
    await in_thread(put_record_inside, root)
    data = RestingData(
        root, top.with_name(MIRROR_PREFIX + Path(step.transfer_id).name), step.source
    )
    volumes.mirrors[step.transfer_id, step.volume] = data
    try:
        await stay(send)
    finally:
        del volumes.mirrors[step.transfer_id, step.volume]
        await clean_up(data.remove)
