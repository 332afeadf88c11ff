"""Opens a socket to an endpoint: unix, TCP, TLS or SSH (`stack.engine.ssh`)."""

import socket
from contextlib import ExitStack
from pathlib import Path
lazy import ssl  # slow to import, and most connections have no TLS
lazy from hashlib import sha256  # most connections have no TLS

from stack.engine.daemon_start import wait_for_daemon
from stack.engine.endpoint import Endpoint
from stack.errors import UsageError
from stack.user_files import is_present, readable_copy
lazy from stack.engine.ssh import SshSocket  # imports `subprocess`
lazy from stack.engine.tls_context import client_context

TIMEOUT_S = 60.0


def open_socket(endpoint: Endpoint) -> socket.socket:
    """Connect to the API; each read and write has a timeout of a minute.

    A ``stackd`` of this host that is starting is waited for.

    Raises:
        OSError: the connection failed.
        UsageError: the TLS files are invalid.
    """
    if endpoint.scheme == "unix":
        try:
            return _unix_socket(endpoint.address)
        except FileNotFoundError, ConnectionRefusedError:
            if not wait_for_daemon(endpoint.address):
                raise
        return _unix_socket(endpoint.address)
    if endpoint.scheme == "ssh":
        opened: socket.socket = SshSocket(endpoint)
        opened.settimeout(TIMEOUT_S)
        return opened
    context = tls_context(endpoint) if endpoint.tls else None
    timeout_s = endpoint.connect_timeout_s or TIMEOUT_S
    opened = socket.create_connection((endpoint.address, endpoint.port), timeout_s)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if context:  # `wrap_socket` takes the socket over, and closes it if the handshake fails
        opened = context.wrap_socket(opened, server_hostname=endpoint.address)
        check_fingerprint(endpoint, opened.getpeercert(binary_form=True), opened)
    opened.settimeout(TIMEOUT_S)
    return opened


def check_fingerprint(endpoint: Endpoint, certificate: bytes | None, opened: socket.socket) -> None:
    """Close the socket and raise an `OSError` if a remote token names another certificate."""
    if endpoint.fingerprint not in ("", sha256(certificate or b"").hexdigest()):
        opened.close()
        raise OSError("its key does not have the token's fingerprint, so the token was not sent")


def _unix_socket(path: str) -> socket.socket:
    opened = socket.socket(socket.AF_UNIX)
    try:
        opened.settimeout(TIMEOUT_S)
        opened.connect(path)
    except OSError:
        opened.close()
        raise
    return opened


def tls_context(endpoint: Endpoint) -> ssl.SSLContext:
    """Return the TLS settings of an endpoint.

    Raises:
        UsageError: its files are invalid.
    """
    directory = Path(endpoint.certificates or "/nonexistent")  # "" must not be the current one
    authority = directory / "ca.pem"
    certificate = directory / "cert.pem"
    key = directory / "key.pem"
    try:
        with ExitStack() as copies:

            def readable(file: Path) -> str:
                return copies.enter_context(readable_copy(str(file)))

            has_authority = is_present(str(authority))
            context = client_context(Path(readable(authority)) if has_authority else None)
            if is_present(str(certificate)):
                context.load_cert_chain(readable(certificate), readable(key))
    except OSError as error:
        advice = ": save them as PEM in UTF-8" if isinstance(error, ssl.SSLError) else ""
        raise UsageError(f"invalid TLS files in {directory}: {error}{advice}") from None
    if not endpoint.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
