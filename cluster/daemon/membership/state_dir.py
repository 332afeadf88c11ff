"""Manages the directory in which a node keeps what must survive a restart.

    membership.json   written last when the node becomes a member, removed first when it leaves
    certificates/     key, certificate and root
    raft/             log and snapshots (managers only)
    images/           images that were pushed to the cluster (managers only)
    node-key          wraps the keys in the two directories above while managers lock themselves
    tasks/            the agent's assignments and observations, and the images it pulled
    former/           archived states of managers (`cluster.daemon.membership.state_archive`)

The membership file decides: without it the rest is left over from a join that never ended, or a
leave that was cut off, and is swept away.
"""

import contextlib
import fcntl
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from cluster.ca.node_lock import FILE_NAME as NODE_KEY
from cluster.errors import FatalStorageError
from cluster.model.ids import ClusterId, NodeId
from cluster.model.nodes.node import Role
from cluster.model.spec_struct import ObjectStruct
from cluster.system.durable_files import replace_file, sync_directory

MEMBERSHIP: Final = "membership.json"


class Membership(ObjectStruct, frozen=True, kw_only=True):
    """Which cluster the node belongs to, and how it is reached and reaches others."""

    node_id: NodeId
    cluster_id: ClusterId
    role: Role
    listen_addr: str  # host:port, what a manager listens on
    advertise_addr: str  # IP address without port, what others use
    data_addr: str = ""  # IP address for overlay network traffic; "" means `advertise_addr`
    is_translated: bool = False  # a router forwards `advertise_addr` to this machine (1:1 NAT)
    managers: tuple[str, ...] = ()  # host:port, last known
    raft_id: int = 0  # a manager's place in the consensus group
    next_raft_id: int = 0  # its new Raft ID, while it is being made the only manager
    generation: int = 0  # the newest generation that the node knows

    @property
    def network_addr(self) -> str:
        """Return the IP address to which other nodes send overlay network traffic."""
        return self.data_addr or self.advertise_addr

    @property
    def manager_addr(self) -> str:
        """Return the host:port on which others reach this node while it is a manager."""
        port = self.listen_addr.rpartition(":")[2]
        host = self.advertise_addr
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class StateDir:
    """Paths and the membership file."""

    def __init__(self, root: Path) -> None:
        """Use `root`; it is made on first use with mode 0700."""
        self.root = root
        self.certificates = root / "certificates"
        self.raft = root / "raft"
        self.images = root / "images"
        self.tasks = root / "tasks"
        self._membership = root / MEMBERSHIP

    @contextlib.contextmanager
    def lock(self) -> Iterator[None]:
        """Lock the directory for this process.

        Raises:
            FatalStorageError: another process has it, or it cannot be created.
        """
        try:
            self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
            handle = os.fdopen(os.open(self.root / "lock", os.O_WRONLY | os.O_CREAT, 0o600), "w")
        except OSError as error:
            raise FatalStorageError(
                f"{self.root}: cannot be used as state directory: {error.strerror};"
                " run as root or choose another with --state-dir"
            ) from error
        with handle:
            try:
                fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError as error:
                raise FatalStorageError(
                    f"{self.root}: in use by another stackd; stop it or choose another --state-dir"
                ) from error
            yield

    def load(self) -> Membership | None:
        """Return the membership, None if the node belongs to no cluster.

        Raises:
            FatalStorageError: the file is damaged.
        """
        try:
            text = self._membership.read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise FatalStorageError(f"{self._membership}: {error.strerror}") from error
        try:
            return msgspec.json.decode(text, type=Membership)
        except msgspec.DecodeError as error:
            raise FatalStorageError(
                f"{self._membership}: damaged ({error}); restore only this file from a backup, or"
                f" remove {self.root} and join again"
            ) from error

    def save(self, membership: Membership) -> None:
        """Make the node a member, durably.

        Raises:
            OSError: the file cannot be written. It is not `FatalStorageError`, so that a member
                that only lacks open files starts again.
        """
        replace_file(self._membership, [msgspec.json.format(msgspec.json.encode(membership))])

    def forget_raft(self) -> None:
        """Remove what only managers keep; the stored role must be "worker" already."""
        for directory in (self.raft, self.images):
            shutil.rmtree(directory, ignore_errors=True)

    def forget(self) -> None:
        """End the membership: its file first, then everything else."""
        self._membership.unlink(missing_ok=True)
        sync_directory(self.root)
        self.sweep()

    def move_membership(self, directory: Path) -> None:
        """End the membership, and keep its file in another directory."""
        self._membership.rename(directory / MEMBERSHIP)
        sync_directory(self.root)

    def sweep(self) -> None:
        """Remove what has no meaning without a membership."""
        for directory in (self.certificates, self.raft, self.images, self.tasks):
            shutil.rmtree(directory, ignore_errors=True)
        for path in self.root.glob(NODE_KEY + "*"):  # what a crash left, too
            path.unlink()

    def remove(self) -> list[Path]:
        """Delete all state, that of stack-netd too, and return what was deleted.

        Other files in the directory stay, and with them the directory.
        """
        if not self.root.exists():
            return []
        self.forget()
        for name in ("former", "netd"):
            shutil.rmtree(self.root / name, ignore_errors=True)
        (self.root / "lock").unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # not empty, or a mount
            self.root.rmdir()
            return [self.root]
        return []
