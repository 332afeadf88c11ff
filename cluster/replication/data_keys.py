"""Stores the keys that encrypt the node's Raft log and snapshots.

There is the current key, and there are older keys that existing files still need. They are in one
file with mode 0600, wrapped with the node key if autolock is on (`cluster.ca.node_lock`), otherwise
in plain text. `wal` and `snapshot_files` use them.
"""

import base64
import binascii
import secrets
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from cluster.ca.node_lock import NodeLock
from cluster.errors import DamagedState, FatalStorageError
from cluster.replication.encryption import DataKey
from cluster.system.durable_files import fatal_errors, write_atomically

_CLEAR: Final = "stackyard-data-key 1"
_WRAPPED: Final = "stackyard-data-key 1 wrapped"
_PURPOSE: Final = b"data keys"
_KEY_BYTES: Final = 32


class DataKeys:
    """The keys, newest first."""

    def __init__(self, keys: Sequence[DataKey]) -> None:
        """Use these keys, at least one."""
        assert keys
        self._keys = tuple(keys)

    @classmethod
    def create(cls, path: Path, lock: NodeLock | None = None) -> DataKeys:
        """Create the first key and its file."""
        created = cls([_new_key()])
        created.save(path, lock)
        return created

    @classmethod
    def load(cls, path: Path, lock: NodeLock | None = None) -> DataKeys:
        """Load the keys.

        Raises:
            FatalStorageError: the file is missing, damaged, readable by others, or wrapped with a
                key that `lock` does not have.
        """
        with fatal_errors("read the data key", path):
            mode = path.stat().st_mode & 0o777
            text = path.read_text(errors="replace")
        if mode & 0o077:
            raise FatalStorageError(
                f"{path}: other users can read the data key (mode {mode:o}); run: chmod 600 {path}"
            )
        first, _, rest = text.partition("\n")
        try:
            content: bytes | None = base64.b64decode(rest.strip(), validate=True)
        except binascii.Error:
            content = None
        if first == _WRAPPED and content is not None:
            content = lock.unwrap(content, _PURPOSE) if lock else None
            if content is None:
                raise DamagedState(f"{path}: cannot be decrypted with the node key")
        elif first != _CLEAR:
            content = None
        if not content or len(content) % _KEY_BYTES:
            raise DamagedState(f"{path}: not a data key of this version")
        return cls(
            [DataKey(content[at : at + _KEY_BYTES]) for at in range(0, len(content), _KEY_BYTES)]
        )

    def save(self, path: Path, lock: NodeLock | None = None) -> None:
        """Replace the file atomically and durably."""
        content = b"".join(key.secret for key in self._keys)
        wrapped = lock.wrap(content, _PURPOSE) if lock else None
        first = _CLEAR if wrapped is None else _WRAPPED
        body = base64.b64encode(content if wrapped is None else wrapped).decode()
        write_atomically(path, [f"{first}\n{body}\n".encode()])

    @property
    def current(self) -> DataKey:
        """The key that encrypts new files."""
        return self._keys[0]

    @property
    def ids(self) -> tuple[bytes, ...]:
        """The IDs of the keys, newest first."""
        return tuple(key.id for key in self._keys)

    def find(self, key_id: bytes) -> DataKey | None:
        """Return the key with this ID, None if it is missing."""
        return next((key for key in self._keys if key.id == key_id), None)

    def add_new(self, path: Path, lock: NodeLock | None = None) -> None:
        """Add a new current key; other threads see it only once it is durable."""
        keys = DataKeys((_new_key(), *self._keys))
        keys.save(path, lock)
        self._keys = keys._keys

    def retain(self, needed: Collection[bytes]) -> bool:
        """Remove all keys but the current one and `needed`; return whether any was removed."""
        kept = tuple(key for key in self._keys if key is self.current or key.id in needed)
        dropped = len(kept) < len(self._keys)
        self._keys = kept
        return dropped

    def unknown(self, path: Path, key_id: bytes) -> FatalStorageError:
        """Return the error for a file whose key is missing."""
        return DamagedState(
            f"{path}: encrypted with data key {key_id.hex()}, but this node's key is "
            f"{self.current.id.hex()}"
        )


def _new_key() -> DataKey:
    return DataKey(secrets.token_bytes(_KEY_BYTES))
