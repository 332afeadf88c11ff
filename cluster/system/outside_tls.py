"""Makes the TLS settings with which the daemon calls servers outside the cluster."""

import ssl


def client_context(roots: str = "") -> ssl.SSLContext:
    """Return a context that trusts the certificates in `roots`, or else those of the host.

    By default, Python rejects a root without a key usage extension, which is what a plain
    ``openssl req -x509`` makes. Browsers, curl and restic accept such a root, and so do we.
    """
    context = ssl.create_default_context(cadata=roots or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
