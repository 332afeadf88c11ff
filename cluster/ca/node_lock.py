"""Encrypts a node's keys on disk for autolock: a restarted manager needs the unlock key.

The cluster has one unlock key, which users keep. It encrypts only the node key, in a file of its
own (``node-key``). The node key wraps all other keys: the data keys of log and snapshots
(`cluster.replication.data_keys`), the node's private key (`credentials_file`), and `file_key`. So
each change takes effect when this one file is replaced:

    enable    write a new node key, encrypted with the unlock key; then wrap the other files
    rotate    the same, and keep the old node key until all files are wrapped with the new one
    disable   write the node key in plain text; unwrap the other files; remove the node key

After a crash at any point, all files can be read with the unlock key that encrypts ``node-key``.
The change is completed at the next start. `cluster.daemon.membership.autolock` makes these steps.
"""

import base64
import binascii
import os
import re
import secrets
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from cluster.errors import FatalStorageError, InvalidArgument, Unauthenticated
from cluster.model.spec_struct import ObjectStruct
from cluster.system.durable_files import fatal_errors, sync_directory, write_atomically

FILE_NAME: Final = "node-key"
FORMAT: Final = 1

_PREFIX: Final = "SWMKEY-1-"
_FORM: Final = re.compile(r"SWMKEY-1-[A-Za-z0-9+/]{43}")
_KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12


def new_unlock_key() -> str:
    """Create an unlock key of 256 random bits, in Docker Swarm's format."""
    key = base64.b64encode(secrets.token_bytes(_KEY_BYTES)).decode()
    return _PREFIX + key.rstrip("=")


def parse_unlock_key(text: str) -> bytes:
    """Return the 32 bytes of an unlock key.

    Raises:
        InvalidArgument: the format is invalid; the message does not repeat the text.
    """
    found = _FORM.fullmatch(text.strip())
    if found is None:
        raise InvalidArgument("invalid unlock key: it must look like SWMKEY-1-<43 characters>")
    return base64.b64decode(found[0].removeprefix(_PREFIX) + "=")


class SaltedCipher(NamedTuple):
    """AES-GCM with a derived key for each result, so that its constant nonce is used only once."""

    salt_bytes: int
    info: bytes

    def encrypt(self, key: bytes, data: bytes, purpose: bytes) -> bytes:
        """Return a new salt, followed by the encrypted data."""
        salt = os.urandom(self.salt_bytes)
        return salt + self._derived(key, salt).encrypt(bytes(_NONCE_BYTES), data, purpose)

    def decrypt(self, key: bytes, encrypted: bytes, purpose: bytes) -> bytes | None:
        """Return the data, None if the key, the data or the purpose does not match."""
        salt = encrypted[: self.salt_bytes]
        rest = encrypted[self.salt_bytes :]
        try:
            return self._derived(key, salt).decrypt(bytes(_NONCE_BYTES), rest, purpose)
        except InvalidTag:
            return None

    def _derived(self, key: bytes, salt: bytes) -> AESGCM:
        return AESGCM(HKDF(SHA256(), _KEY_BYTES, salt, self.info).derive(key))


_CIPHER: Final = SaltedCipher(salt_bytes=32, info=b"node lock")


class _File(ObjectStruct, frozen=True, kw_only=True):
    """The content of the file: node keys, newest first, in plain text or encrypted.

    It is complete when all other files are wrapped with the newest key.
    """

    format: int = FORMAT
    clear: bytes = b""
    sealed: bytes = b""
    is_complete: bool = False


class NodeLock:
    """The file ``node-key``, and its keys once it is unlocked."""

    def __init__(self, directory: Path) -> None:
        """Read the file, which exists only while keys are wrapped.

        Raises:
            FatalStorageError: the file cannot be read.
        """
        self._path = directory / FILE_NAME
        self._file = self._read()
        self.keys = _split(self._file.clear) if self._file else ()  # any of them may wrap a file
        self.unlock_key = ""  # the current one, "" without autolock

    @property
    def is_locked(self) -> bool:
        """Whether the unlock key is needed."""
        return self._file is not None and bool(self._file.sealed) and not self.keys

    @property
    def exists(self) -> bool:
        """Whether the file exists, so that keys may be wrapped."""
        return self._file is not None

    @property
    def wrapping_key(self) -> bytes | None:
        """The key that wraps other keys, None if they are written in plain text."""
        return self.keys[0] if self.keys and self.unlock_key else None

    @property
    def is_changing(self) -> bool:
        """Whether a change is not completed."""
        return self._file is not None and not self._file.is_complete

    def unlock(self, unlock_key: str) -> None:
        """Decrypt the node keys.

        Raises:
            InvalidArgument: the format of the unlock key is invalid.
            Unauthenticated: the unlock key is wrong.
        """
        cipher_key = parse_unlock_key(unlock_key)
        assert self._file is not None, "nothing is locked"
        keys = _CIPHER.decrypt(cipher_key, self._file.sealed, b"node keys")
        if keys is None:
            raise Unauthenticated("swarm could not be unlocked: invalid key provided")
        self.keys = _split(keys)
        self.unlock_key = unlock_key.strip()

    def begin(self, unlock_key: str) -> None:
        """Start to enable autolock, or to rotate the unlock key; wrapped files stay readable.

        Raises:
            FatalStorageError: the file cannot be written.
        """
        keys = (secrets.token_bytes(_KEY_BYTES), *self.keys)
        self._write_sealed(keys, unlock_key)

    def begin_disabling(self) -> None:
        """Start to disable autolock; raises the errors of `begin`."""
        if self._file is not None:
            self._write(_File(clear=b"".join(self.keys)))
        self.unlock_key = ""

    def complete(self) -> None:
        """Complete a change and remove old node keys; raises the errors of `begin`."""
        if self.unlock_key:
            self._write_sealed(self.keys[:1], self.unlock_key, is_complete=True)
            return
        self.keys = ()
        self._file = None
        with fatal_errors("remove", self._path):
            self._path.unlink(missing_ok=True)
        sync_directory(self._path.parent)

    def forget(self) -> None:
        """Reset, after the node has left the cluster and its files are removed."""
        self._file = None
        self.keys = ()
        self.unlock_key = ""

    def wrap(self, data: bytes, purpose: bytes) -> bytes | None:
        """Encrypt data with the node key; return None if it has to be written in plain text."""
        key = self.wrapping_key
        return None if key is None else _CIPHER.encrypt(key, data, purpose)

    def unwrap(self, encrypted: bytes, purpose: bytes) -> bytes | None:
        """Decrypt the result of `wrap`; return None if no key matches or the data has changed."""
        for key in self.keys:
            if (data := _CIPHER.decrypt(key, encrypted, purpose)) is not None:
                return data
        return None

    def _write_sealed(
        self, keys: tuple[bytes, ...], unlock_key: str, *, is_complete: bool = False
    ) -> None:
        encrypted = _CIPHER.encrypt(parse_unlock_key(unlock_key), b"".join(keys), b"node keys")
        self._write(_File(sealed=encrypted, is_complete=is_complete))
        self.keys = keys
        self.unlock_key = unlock_key

    def _write(self, file: _File) -> None:
        write_atomically(self._path, [msgspec.json.encode(file)])
        self._file = file

    def _read(self) -> _File | None:
        try:
            file = msgspec.json.decode(self._path.read_bytes(), type=_File)
        except FileNotFoundError:
            return None
        except (OSError, msgspec.DecodeError, binascii.Error) as error:
            raise FatalStorageError(
                f"{self._path}: cannot be read: {error}; restore the file from a backup"
            ) from error
        if file.format != FORMAT or len(file.clear) % _KEY_BYTES:
            raise FatalStorageError(f"{self._path}: not a node key of this version")
        return file


def _split(keys: bytes) -> tuple[bytes, ...]:
    return tuple(keys[at : at + _KEY_BYTES] for at in range(0, len(keys), _KEY_BYTES))
