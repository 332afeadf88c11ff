"""Encrypts the agent's local state file (`cluster.agent.local_state`)."""

import secrets
from pathlib import Path
from typing import Final

from cluster.ca.node_lock import NodeLock, SaltedCipher
from cluster.errors import FatalStorageError
from cluster.system.durable_files import write_atomically

_KEY_BYTES: Final = 32
_CIPHER: Final = SaltedCipher(salt_bytes=16, info=b"stackyard file")
_CLEAR: Final = b"clear   "
_WRAPPED: Final = b"wrapped "
_PURPOSE: Final = b"file key"


class FileKey:
    """A key in a file with mode 0600, wrapped if autolock is on.

    A key that cannot be decrypted is replaced, as the state can be rebuilt.
    """

    def __init__(self, path: Path, lock: NodeLock) -> None:
        """Load the key, or create one.

        Raises:
            FatalStorageError: the file cannot be read or written.
        """
        self._path = path
        self._lock = lock
        self._key = self._load()
        if not self._key:
            self._key = secrets.token_bytes(_KEY_BYTES)
            self.save()

    def seal(self, data: bytes) -> bytes:
        """Encrypt and authenticate."""
        return _CIPHER.encrypt(self._key, data, _PURPOSE)

    def unseal(self, sealed: bytes) -> bytes | None:
        """Decrypt the result of `seal`; return None if the key or the data does not match."""
        return _CIPHER.decrypt(self._key, sealed, _PURPOSE)

    def save(self) -> None:
        """Write the key, wrapped if autolock is on.

        Raises:
            FatalStorageError: the file cannot be written.
        """
        wrapped = self._lock.wrap(self._key, _PURPOSE)
        content = _CLEAR + self._key if wrapped is None else _WRAPPED + wrapped
        write_atomically(self._path, [content])

    def _load(self) -> bytes:
        try:
            content = self._path.read_bytes()
        except FileNotFoundError:
            return b""
        except OSError as error:
            raise FatalStorageError(f"{self._path}: cannot be read: {error}") from error
        kind = content[: len(_CLEAR)]
        body = content[len(_CLEAR) :]
        key = self._lock.unwrap(body, _PURPOSE) if kind == _WRAPPED else body
        return key if key and len(key) == _KEY_BYTES else b""
