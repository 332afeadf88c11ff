"""Makes the TLS settings with which the client calls engines and registries.

Importing `ssl` takes long, so modules that every command loads import this one on first use.
"""

import ssl
from pathlib import Path


def client_context(roots: Path | None = None) -> ssl.SSLContext:
    """Return a context that trusts the certificates in the file `roots`, or else the host's.

    From 3.13 on, Python rejects a root without a key usage extension, which is what Docker's
    documentation makes. Docker accepts such a root, and so do we.
    """
    context = ssl.create_default_context(cafile=roots)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
