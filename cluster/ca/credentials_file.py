"""Stores a node's credentials: key, certificate and root in one file.

The file is replaced atomically, so that a crash never leaves a certificate with another key.
"""

import re
from pathlib import Path
from typing import Final

from cluster.ca.chain import is_self_signed
from cluster.ca.credentials import NodeCredentials, belong_together, decrypted_key, encrypted_key
from cluster.ca.identity import expiry_of
from cluster.ca.node_lock import NodeLock
from cluster.errors import FatalStorageError
from cluster.model.units import Timestamp
from cluster.system.durable_files import make_directory, write_atomically

FILE_NAME: Final = "node.pem"

_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z ]+)-----\n[^-]*+-----END \1-----\n")
_ENCRYPTED_KEY: Final = "ENCRYPTED PRIVATE KEY"
_KEYS: Final = ("PRIVATE KEY", _ENCRYPTED_KEY)
_CERTIFICATE: Final = "CERTIFICATE"


class CredentialsFile:
    """The file ``node.pem`` in a directory, with mode 0600."""

    def __init__(self, directory: Path, lock: NodeLock | None = None) -> None:
        """Use `directory`, which `save` creates if needed; `lock` encrypts the key."""
        self._directory = directory
        self._lock = lock
        self._path = directory / FILE_NAME

    def save(self, credentials: NodeCredentials) -> None:
        """Replace the credentials atomically and durably.

        Raises:
            FatalStorageError: the directory cannot be written.
        """
        wrapping = self._lock.wrapping_key if self._lock else None
        key = credentials.key_pem
        if wrapping is not None:
            key = encrypted_key(key, wrapping)
        text = key + credentials.certificate_pem + credentials.root_ca_pem
        make_directory(self._directory)
        write_atomically(self._path, [text.encode()])

    def load(self) -> NodeCredentials | None:
        """Return the saved credentials, None if there are none.

        Raises:
            FatalStorageError: the file cannot be read, or is damaged.
        """
        try:
            text = self._path.read_text()
        except FileNotFoundError:
            return None
        except (OSError, UnicodeDecodeError) as error:
            raise FatalStorageError(f"{self._path}: cannot be read: {error}") from error
        blocks = list(_BLOCK.finditer(text))
        kinds = [block[1] for block in blocks]
        if len(kinds) < 3 or kinds[0] not in _KEYS or set(kinds[1:]) != {_CERTIFICATE}:
            raise self._damaged("it must hold a private key, a certificate and a root certificate")
        key, certificate, *others = (block[0] for block in blocks)
        try:
            if kinds[0] == _ENCRYPTED_KEY:
                key = self._decrypted(key)
            roots = [other for other in others if is_self_signed(other)]
            between = [other for other in others if other not in roots]
            credentials = NodeCredentials(
                key_pem=key,
                certificate_pem="".join((certificate, *between)),
                root_ca_pem="".join(roots),
            )
            fits = belong_together(credentials)
        except ValueError as error:
            raise self._damaged("a part of it is not valid PEM") from error
        if not fits:
            raise self._damaged("its key, certificate and root do not belong together")
        return credentials

    def expires_at(self) -> Timestamp | None:
        """Return when the certificate expires, even while its key is locked; None if unknown."""
        try:
            return expiry_of(self._path.read_text())
        except OSError, ValueError:
            return None

    def _decrypted(self, key_pem: str) -> str:
        keys = self._lock.keys if self._lock else ()
        for wrapping in keys:
            if (clear := decrypted_key(key_pem, wrapping)) is not None:
                return clear
        raise self._damaged("its private key cannot be decrypted with the node key")

    def _damaged(self, why: str) -> FatalStorageError:
        return FatalStorageError(
            f"{self._path}: {why}; restore the file from a backup, or leave the cluster and join "
            "again"
        )
