"""Defines the steps on volumes that the leader sends to nodes, with one struct for each action.

A transfer of a volume's data reads a mirror beside the volume on the source node, and fills a
staging directory beside the volume on the target node. `node.steps` carries the steps out.

A *mirror* is a local snapshot of a volume. A volume that *takes over* a directory of a node uses
that directory as its data.
"""

from typing import ClassVar, Final, Literal

import msgspec

from cluster.model.messages.node_step import NodeStep
from cluster.model.spec_struct import Labels, ObjectStruct

TAKES_OVER: Final = "directories as volumes"
"""What a node reports if it accepts `TakeDirectory`; one that forbids host-binds does not."""

SAVE_KEYS_S: Final = 300.0
"""How long `SaveKeys` waits for servers; one saves about 10 GB in this time."""


Holding = Literal["nothing", "same", "spare", "data"]
"""What a node has under a volume's name: no volume ("nothing"), the directory that is to be taken
over ("same"), only files that a deployment brings back ("spare"), or "data"."""


class TransferStep(NodeStep, frozen=True, kw_only=True):
    """A step of a transfer that works on one volume."""

    volume: str
    transfer_id: str = msgspec.field(name="copy")


class GroupStep(NodeStep, frozen=True, kw_only=True):
    """A step of a transfer that works on several volumes at once."""

    volumes: tuple[str, ...]
    transfer_id: str = msgspec.field(name="copy")


class PipedStep(TransferStep, frozen=True, kw_only=True):
    """One end of a pipe between two nodes; with a `link`, the data bypasses the leader."""

    is_bulk: ClassVar[bool] = True
    link: str = ""  # see `node.direct_links`


class GetSizes(NodeStep, frozen=True, kw_only=True, tag="sizes"):
    """Returns the size in bytes of one volume, or of all."""

    volume: str = ""


class Measure(NodeStep, frozen=True, kw_only=True, tag="measure"):
    """Returns the `Measures` of volumes; for a move, it also checks that rsync is installed.

    Before that, the node removes extra backups if this makes room for `needed_bytes`.
    """

    volumes: tuple[str, ...]
    is_move: bool = False
    needed_bytes: int = 0


class MakeRoom(NodeStep, frozen=True, kw_only=True, tag="make-room"):
    """Removes the images and the build cache that the cluster no longer needs."""


class Remove(NodeStep, frozen=True, kw_only=True, tag="remove"):
    """Removes a volume, and the ended containers of tasks that had it."""

    volume: str


class Digest(NodeStep, frozen=True, kw_only=True, tag="digest"):
    """Returns a digest of a volume's files, or of those that a transfer has staged."""

    volume: str
    transfer_id: str = msgspec.field(default="", name="copy")


class Compare(NodeStep, frozen=True, kw_only=True, tag="compare"):
    """Receives a client's request, and returns the `Comparison` of its files with the volume."""

    is_bulk: ClassVar[bool] = True
    volume: str
    path: str = ""  # of the project


# -- directories of a node that become volumes -----------------------------------------------


class Seen(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The result of a look at a volume."""

    holding: Holding


class LookAtVolume(NodeStep, frozen=True, kw_only=True, tag="look at volume"):
    """Returns what is `Seen` in a volume."""

    volume: str


class DirectoryStep(NodeStep, frozen=True, kw_only=True):
    """A step with a directory of the node; with a `file_name` that is a single file."""

    volume: str
    directory: str
    file_name: str = ""  # in the volume


class LookAtDirectory(DirectoryStep, frozen=True, kw_only=True, tag="look at directory"):
    """Checks that the volume may take over the directory, and returns what is `Seen` in it."""


class TakeDirectory(DirectoryStep, frozen=True, kw_only=True, tag="take directory"):
    """Makes the directory the volume's data.

    Former data moves to a new volume with the name `aside`. Without that name, such data is an
    error.
    """

    labels: Labels = {}
    aside: str = ""


# -- on the source node ----------------------------------------------------------------------


class SaveKeys(NodeStep, frozen=True, kw_only=True, tag="save the keys of"):
    """Asks the Redis servers of volumes to save; returns by volume why some have not."""

    volumes: tuple[str, ...]


class KeepMirror(TransferStep, frozen=True, kw_only=True, tag="mirror"):
    """Keeps a mirror of the volume until the request ends; for a move, it records changes.

    If the step `borrows`, it takes the mirror that backups keep, if there is one.
    """

    is_move: bool = False
    borrows: bool = False


class Freeze(GroupStep, frozen=True, kw_only=True, tag="freeze"):
    """Updates the mirrors, and returns for how many seconds the containers were paused."""

    is_move: bool = False
    is_final: bool = False  # no container may run with the volumes
    pause_s: float = 0.0  # the limit of the pause; 0 for no pause


class SendArchives(GroupStep, frozen=True, kw_only=True, tag="send"):
    """Returns an archive of each volume, one after the other."""

    is_bulk: ClassVar[bool] = True
    is_mirrored: bool = False  # reads the mirrors, not the volumes
    is_final: bool = False
    pause_s: float = 0.0


class SendPatches(PipedStep, frozen=True, kw_only=True, tag="changes"):
    """Sends the changes that the last `Freeze` has made to the mirror."""


class Push(PipedStep, frozen=True, kw_only=True, tag="push"):
    """Runs the sending end of rsync."""

    is_mirrored: bool = False
    is_final: bool = False
    attempt: int = 0  # after the first one, files are compared by content


# -- on the target node ----------------------------------------------------------------------


class Create(TransferStep, frozen=True, kw_only=True, tag="create"):
    """Creates the volume if necessary, and keeps a staging directory until the request ends."""

    labels: Labels = {}
    is_move: bool = False


class ReceiveArchive(TransferStep, frozen=True, kw_only=True, tag="receive"):
    """Unpacks an archive into the staging directory."""

    is_bulk: ClassVar[bool] = True


class ApplyPatches(PipedStep, frozen=True, kw_only=True, tag="patch"):
    """Applies the output of `SendPatches` to the staging directory."""


class Stage(PipedStep, frozen=True, kw_only=True, tag="stage"):
    """Runs the receiving end of rsync, with the same settings as its `Push`."""

    is_mirrored: bool = False
    is_final: bool = False


class Clean(TransferStep, frozen=True, kw_only=True, tag="clean"):
    """Empties the staging directory."""

    is_move: bool = False


class PutInPlace(TransferStep, frozen=True, kw_only=True, tag="place"):
    """Makes the staging directory the volume's data; the volume must be empty."""

    is_move: bool = False  # always sent as true, or a node of 0.7.0 would delete other data


class PrepareExchange(TransferStep, frozen=True, kw_only=True, tag="prepare exchange"):
    """Keeps the new data of an unused volume beside it, through any crash, for `SettleExchange`.

    The new data is that of the staging directory, or of the volume `source`, which is used up. The
    former data will go to a new volume `aside`, or be deleted if that name is empty.
    """

    aside: str = ""
    aside_labels: Labels = {}
    keeps_empty: bool = False  # also a volume without files is set aside
    source: str = ""
    is_emptied: bool = False  # nothing was staged, and the volume keeps its owner and mode


class SettleExchange(TransferStep, frozen=True, kw_only=True, tag="settle exchange"):
    """Carries a prepared exchange out if it `is_decided`, or else gives it up; it is repeatable."""

    is_decided: bool = False
