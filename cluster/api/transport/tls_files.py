"""Follows the files of the options `--tls…`, which users replace at any time.

`cluster.api.serving.server` asks for the settings of each new connection, and `tls_protocol` makes
them. Open connections keep the settings with which they began.
"""

import ssl
from pathlib import Path
from typing import Final, NamedTuple

from cluster.api.transport.tls_protocol import server_context
from cluster.ca.identity import expiry_of
from cluster.ca.revocation_list import checked_expiry
from cluster.errors import InvalidArgument
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.log import log

RETRY_NS: Final = 60 * SECOND_NS
"""Refused files are read again after this time, as the cause may have been a lack of open files."""


class TlsSettings(NamedTuple):
    """What the files held at one time."""

    context: ssl.SSLContext
    expires_at: Timestamp  # of the server's certificate
    list_expires_at: Timestamp | None  # of the revocation list; OpenSSL then refuses all clients


class _Version(NamedTuple):
    """Differs after a file was written or replaced."""

    inode: int
    size_bytes: int
    changed_ns: int


class TlsFiles:
    """The last usable content of the files, which `server_context` describes."""

    def __init__(
        self,
        authority: Path,
        certificate: Path,
        key: Path,
        *,
        revocations: Path | None = None,
        accepts_tokens: bool = False,
    ) -> None:
        """Read the files; `revocations` lists the client certificates that are refused.

        Raises:
            InvalidArgument: a file cannot be read or used; the message names it.
        """
        self._authority = authority
        self._certificate = certificate
        self._key = key
        self._revocations = revocations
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
        paths = (self._authority, self._certificate, self._key, self._revocations)
        return [_version_of(path) for path in paths if path]

    def _replacement(self, now: Timestamp) -> TlsSettings:
        settings = self._read(password="")  # OpenSSL would wait for one at the terminal
        if settings.expires_at <= now < self._settings.expires_at:
            raise InvalidArgument(f"{self._certificate}: the certificate has expired")
        if settings.list_expires_at is not None and settings.list_expires_at <= now:
            raise InvalidArgument(f"{self._revocations}: the revocation list has expired")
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
            expires_at = expiry_of(self._certificate.read_text())
        return TlsSettings(context, expires_at, self._add_revocations(context))

    def _add_revocations(self, context: ssl.SSLContext) -> Timestamp | None:
        """Make a context refuse the revoked certificates, and return when the list expires."""
        path = self._revocations
        if path is None:
            return None
        trusted = context.cert_store_stats()["x509"]
        with InvalidArgument.wraps(f"{path}: cannot load the revocation list", OSError, ValueError):
            expires_at = checked_expiry(path.read_bytes(), self._authority.read_bytes())
            context.load_verify_locations(cafile=str(path))
        if context.cert_store_stats()["x509"] != trusted:  # OpenSSL would take it for a CA
            raise InvalidArgument(f"{path}: has a certificate: expected only revocation lists")
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
        return expires_at


def _version_of(path: Path) -> _Version | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return _Version(found.st_ino, found.st_size, found.st_ctime_ns)
