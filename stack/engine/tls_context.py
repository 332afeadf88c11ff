"""Makes the TLS settings with which the client calls engines and registries.

Importing `ssl` takes long, so modules that every command loads import this one on first use.
"""

import os
import ssl
from pathlib import Path

lazy import certifi


def client_context(roots: Path | None = None) -> ssl.SSLContext:
    """Return a context that trusts the certificates in the file `roots`, or else the host's.

    A Python that finds no roots, such as python.org's for macOS, gets those of certifi, which
    are only as new as that package.

    By default, Python rejects a root without a key usage extension, which is what Docker's
    documentation makes. Docker accepts such a root, and so do we.
    """
    context = ssl.create_default_context(cafile=roots)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if roots is None and not _has_roots(context):
        context.load_verify_locations(certifi.where())
    return context


def _has_roots(context: ssl.SSLContext) -> bool:
    """Whether OpenSSL has read a file of roots, or has a directory, which it reads on demand."""
    if context.cert_store_stats()["x509"]:
        return True
    default = ssl.get_default_verify_paths()
    directories = os.environ.get(default.openssl_capath_env, default.openssl_capath)
    return any(any(Path(one).glob("*.0")) for one in directories.split(os.pathsep) if one)
