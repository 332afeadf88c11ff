"""Follows the files of `--tlscacert`, `--tlscert` and `--tlskey`, which users replace at any time.

`cluster.api.server` asks for the settings of each new connection, and `tls_protocol` makes them.
Open connections keep the settings with which they began.
"""

import ssl
from pathlib import Path
from typing import Final, NamedTuple

from cluster.api.tls_protocol import server_context
from cluster.ca.identity import expiry_of
from cluster.errors import InvalidArgument
from cluster.log import log
from cluster.model.units import SECOND_NS, Timestamp

RETRY_NS: Final = 60 * SECOND_NS
"""Refused files are read again after this time, as the cause may have been a lack of open files."""


class TlsSettings(NamedTuple):
    """What the files held at one time; `expires_at` is when the server's certificate expires."""

    context: ssl.SSLContext
    expires_at: Timestamp


class _Version(NamedTuple):
    """Differs after a file was written or replaced."""

    inode: int
    size_bytes: int
    changed_ns: int


class TlsFiles:
    """The last usable content of the files, which `server_context` describes."""

    def __init__(
        self, authority: Path, certificate: Path, key: Path, *, accepts_tokens: bool = False
    ) -> None:
        """Read the files.

        Raises:
            InvalidArgument: a file cannot be read or used; the message names it.
        """
        self._authority = authority
        self._certificate = certificate
        self._key = key
        self._accepts_tokens = accepts_tokens
        self._retry_at: int | None = None
        self._seen = self._versions()
        self._settings = self._read(password=None)

    def refresh(self, now: Timestamp) -> TlsSettings:
        """Read the files again if they have changed, and return the settings to use."""
        versions = self._versions()  # before reading, so that no later change is missed
        is_retry_due = self._retry_at is not None and now >= self._retry_at
        if versions == self._seen and not is_retry_due:
            return self._settings
        self._seen = versions
        try:
            self._settings = self._replacement(now)
        except InvalidArgument as error:
            self._retry_at = now + RETRY_NS
            log.error(  # noqa: TRY400 - the message names the file and the reason
                "changed TLS files refused; the earlier ones stay in use", error=str(error)
            )
        else:
            self._retry_at = None
            log.info("changed TLS files loaded", certificate=str(self._certificate))
        return self._settings

    def _versions(self) -> list[_Version | None]:
        return [_version_of(path) for path in (self._authority, self._certificate, self._key)]

    def _replacement(self, now: Timestamp) -> TlsSettings:
        settings = self._read(password="")  # OpenSSL would wait for one at the terminal
        if settings.expires_at <= now < self._settings.expires_at:
            raise InvalidArgument(f"{self._certificate}: the certificate has expired")
        return settings

    def _read(self, password: str | None) -> TlsSettings:
        context = server_context(
            self._authority,
            self._certificate,
            self._key,
            accepts_tokens=self._accepts_tokens,
            password=password,
        )
        with InvalidArgument.wraps(f"{self._certificate}: no certificate", OSError, ValueError):
            return TlsSettings(context, expiry_of(self._certificate.read_text()))


def _version_of(path: Path) -> _Version | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return _Version(found.st_ino, found.st_size, found.st_ctime_ns)
