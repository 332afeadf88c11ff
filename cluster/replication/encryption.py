"""Encrypts the Raft log, snapshots and backups on disk, with AES-256-GCM.

A data key never encrypts data itself. Each file has a random salt, from which its own key is
derived (HKDF, RFC 5869). So the nonces within a file can be a counter: no pair of key and nonce is
ever used twice, not even after the directory was restored from a backup. `data_keys` stores the
keys; `wal`, `snapshot_files` and `backup_file` encrypt with them.
"""

import hashlib
import os
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

KEY_BYTES: Final = 32  # AES-256
TAG_BYTES: Final = 16  # GCM adds them to each encrypted part
SALT_BYTES: Final = 16
KEY_ID_BYTES: Final = 8
_NONCE_BYTES: Final = 12


class CorruptData(Exception):
    """Stored data is incomplete, inconsistent, changed, or encrypted with another key."""


class FileCipher:
    """Encrypts the parts of one file."""

    def __init__(self, key: bytes) -> None:
        """Use a key of 32 bytes that belongs to this file only."""
        self._cipher = AESGCM(key)

    def encrypt(self, number: int, data: bytes, label: bytes) -> bytes:
        """Encrypt and authenticate a part.

        Args:
            number: 0 or more, unique within the file.
            data: the plaintext.
            label: authenticated but not stored; `decrypt` needs the same.
        """
        return self._cipher.encrypt(number.to_bytes(_NONCE_BYTES, "big"), data, label)

    def decrypt(self, number: int, encrypted: bytes, label: bytes) -> bytes:
        """Return the plaintext of a part.

        Raises:
            CorruptData: key, number, label or data differ from those of `encrypt`.
        """
        try:
            return self._cipher.decrypt(number.to_bytes(_NONCE_BYTES, "big"), encrypted, label)
        except InvalidTag:
            raise CorruptData("decryption failed") from None


class DataKey:
    """A data key of the node."""

    __slots__ = ("id", "secret")

    def __init__(self, key: bytes) -> None:
        """Use a key of 32 bytes, which is kept as `secret` to be stored."""
        assert len(key) == KEY_BYTES
        self.secret = key
        self.id = hashlib.sha256(b"stackyard data key id" + key).digest()[:KEY_ID_BYTES]

    def __repr__(self) -> str:
        return f"DataKey(id={self.id.hex()})"

    def cipher(self, salt: bytes, purpose: bytes) -> FileCipher:
        """Derive the key of one file.

        Args:
            salt: `SALT_BYTES` random bytes, stored in the file.
            purpose: kind of file, so that one kind cannot be replaced with another.
        """
        derivation = HKDF(algorithm=SHA256(), length=KEY_BYTES, salt=salt, info=purpose)
        return FileCipher(derivation.derive(self.secret))


def new_salt() -> bytes:
    """Return a random salt for a new file."""
    return os.urandom(SALT_BYTES)
