"""The steps of backups that the leader sends to nodes: one struct for each action.

A backup run is a transfer, and also uses `KeepMirror`, `Freeze` and `Push` of
`cluster.features.volumes.steps`. `node.steps` and `node.restore_tests` carry the steps out.

A *mirror* is a local snapshot beside a volume. A *staging directory* receives a volume's new data
until that is complete.
"""

from typing import ClassVar, Final

import msgspec

from cluster.features.volumes.steps import GroupStep, PipedStep, TransferStep
from cluster.model.messages.node_step import NodeStep
from cluster.model.spec_struct import ObjectStruct
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot
from cluster.model.volumes.volume import VolumeBackup

_SUMMARY_FILES: Final = 3

# -- on the node that has the volume ---------------------------------------------------------


class LendMirror(TransferStep, frozen=True, kw_only=True, tag="lend"):
    """Like `KeepMirror`, but the mirror stays for the next backup run, at most for `keep_s`."""

    keep_s: float
    default_bytes: int | None = None  # the size of a volume without a policy; its mirror gives way


class RemoveMirror(NodeStep, frozen=True, kw_only=True, tag="unmirror"):
    """Removes the mirror that `LendMirror` has left."""

    volume: str


class Dump(TransferStep, frozen=True, kw_only=True, tag="dump"):
    """Fills the mirror with the output of a command in a task's container; returns its size."""

    task_id: str
    command: tuple[str, ...]


class Describe(TransferStep, frozen=True, kw_only=True, tag="describe"):
    """Returns the `FrozenVolume` in the mirror.

    With `allows_blocks`, a mirror with large files gets the digest of a block-wise backup. With
    `allows_pages` too, the digest is that of format 3.
    """

    allows_blocks: bool = False
    allows_pages: bool = False


class NoteRun(NodeStep, frozen=True, kw_only=True, tag="note run"):
    """Raises the `last_run` that `Describe` returns."""

    volume: str
    number: int


class SendBlocks(PipedStep, frozen=True, kw_only=True, tag="send blocks"):
    """Sends the large files that `Describe` has found, as far as `ReceiveBlocks` lacks them."""


class SendPages(PipedStep, frozen=True, kw_only=True, tag="send pages"):
    """Sends the pages that `Describe` has made, as far as `ReceivePages` lacks them."""


class OffsiteStep(TransferStep, frozen=True, kw_only=True):
    """A step that runs restic; if it `is_relayed`, it has no credentials: see `node.relay`."""

    is_bulk: ClassVar[bool] = True
    repository: Destination
    snapshot: OffsiteSnapshot = msgspec.field(name="saved")
    is_relayed: bool = False


class SaveOffsite(OffsiteStep, frozen=True, kw_only=True, tag="backup"):
    """Saves the mirror as a snapshot in an off-site repository."""

    bytes_per_s: int = 0  # the limit of the upload; 0 for none


class CheckRestic(NodeStep, frozen=True, kw_only=True, tag="restic"):
    """Checks that restic is installed."""


# -- on a node that keeps backups ------------------------------------------------------------


class ExpectBackups(GroupStep, frozen=True, kw_only=True, tag="expect"):
    """Keeps a directory for the new backup of each volume until the request ends."""


class BackupStep(TransferStep, frozen=True, kw_only=True):
    """A step on one backup."""

    record: VolumeBackup


class ReceiveBlocks(PipedStep, frozen=True, kw_only=True, tag="receive blocks"):
    """Stores the large files of a block-wise backup, before the rest arrives."""

    record: VolumeBackup
    replaces: tuple[str, ...] = ()  # the ID of an earlier backup that it may build on


class ReceivePages(PipedStep, frozen=True, kw_only=True, tag="receive pages"):
    """Stores and checks all but the large files of a backup of format 3."""

    record: VolumeBackup
    replaces: tuple[str, ...] = ()  # the ID of an earlier backup that it may build on


class ReceiveBackup(PipedStep, frozen=True, kw_only=True, tag="copy"):
    """Runs the receiving end of rsync, for a backup of format 1 or 2."""

    record: VolumeBackup
    replaces: tuple[str, ...] = ()  # the ID of an earlier backup that it may build on
    attempt: int = 0  # after the first one, files are compared by content


class SumBackup(BackupStep, frozen=True, kw_only=True, tag="sums"):
    """Writes the checksums of what `ReceiveBackup` has received, and returns their digest."""

    replaces: tuple[str, ...] = ()
    attempt: int = 0


class PublishBackup(BackupStep, frozen=True, kw_only=True, tag="publish"):
    """Makes a complete backup of what was received."""


class RenewBackup(BackupStep, frozen=True, kw_only=True, tag="renew"):
    """Gives the backup of the run `transfer_id` a later time, as the volume has not changed."""


class MarkBackup(BackupStep, frozen=True, kw_only=True, tag="mark"):
    """Gives a backup the `is_extra` of the record."""


class DropBackup(BackupStep, frozen=True, kw_only=True, tag="drop"):
    """Removes a backup."""


class Damage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How many files of a backup are damaged, the first of them, and the digest of what it has."""

    count: int = 0
    files: tuple[str, ...] = ()
    digest: str = ""

    @property
    def summary(self) -> str:
        """A few of the files, for an error."""
        named = ", ".join(self.files[:_SUMMARY_FILES])
        more = self.count - _SUMMARY_FILES
        return f"{named} and {more} more" if more > 0 else named


class ExamineBackup(BackupStep, frozen=True, kw_only=True, tag="examine"):
    """Reads a backup, repairs it from the node's others, and returns the `Damage` that is left."""


class MeasureBackups(NodeStep, frozen=True, kw_only=True, tag="measure backups"):
    """Returns how many bytes the removal of all these backups would free."""

    records: tuple[VolumeBackup, ...] = ()


class VerifyChecksums(NodeStep, frozen=True, kw_only=True, tag="verify"):
    """Reads the newest backup of the record's generation; returns the names of damaged files."""

    volume: str
    record: VolumeBackup


class FetchForTest(OffsiteStep, frozen=True, kw_only=True, tag="fetch for test"):
    """Fills the directory of `ExpectBackups` from an off-site snapshot, for a restore test."""


class RunRestoreTest(NodeStep, frozen=True, kw_only=True, tag="prove"):
    """Takes a `RestoreTestOrder` as its data, and returns a `RestoreTestResult`."""


# -- restores --------------------------------------------------------------------------------


class RestoreBackup(BackupStep, frozen=True, kw_only=True, tag="recover"):
    """Fills the staging directory from a backup that the node keeps."""

    service: str = ""  # the name of the service that restores a dump; "" for any
    paths: tuple[str, ...] = ()  # that the node must have, as the service mounts them


class SendLargeFiles(PipedStep, frozen=True, kw_only=True, tag="send large files"):
    """Sends the large files of a block-wise backup, before the rest is sent."""

    record: VolumeBackup


class StageLargeFiles(PipedStep, frozen=True, kw_only=True, tag="stage large files"):
    """Writes what `SendLargeFiles` sends to the staging directory."""


class SendBackup(PipedStep, frozen=True, kw_only=True, tag="send backup"):
    """Sends a backup that the node keeps: format 3 to `StagePages`, and others to `Stage`."""

    record: VolumeBackup


class StagePages(PipedStep, frozen=True, kw_only=True, tag="stage pages"):
    """Writes the files of a backup of format 3 to the staging directory."""


class CheckRestored(BackupStep, frozen=True, kw_only=True, tag="check restored"):
    """Compares the staging directory with the digest of the backup that `SendBackup` has sent."""

    service: str = ""


class FetchOffsite(OffsiteStep, frozen=True, kw_only=True, tag="fetch"):
    """Fills the staging directory from an off-site snapshot."""

    service: str = ""


class SetAside(NodeStep, frozen=True, kw_only=True, tag="aside"):
    """Gives the data of a volume to a new volume, and removes the old one."""

    volume: str
    new_name: str = msgspec.field(name="copy")


class DiscardUnwritten(NodeStep, frozen=True, kw_only=True, tag="discard"):
    """Removes a volume unless a container has written to it; returns whether it is gone."""

    volume: str
