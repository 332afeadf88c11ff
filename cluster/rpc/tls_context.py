"""Makes the TLS contexts of the join protocol and of `cluster.rpc.heartbeat_connection`.

gRPC has a TLS implementation of its own.
"""

import os
import ssl

from cluster.ca.credentials import NodeCredentials
from cluster.model.token import RemoteKey
from cluster.system import libc


def server_context(credentials: NodeCredentials | RemoteKey) -> ssl.SSLContext:
    """Return a context with this certificate that requires none of the client."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.num_tickets = 0  # no client resumes a session
    # the ssl module reads keys from files only: this one is in memory
    handle = libc.memfd_create("node-key")
    try:
        os.write(handle, (credentials.key_pem + credentials.certificate_pem).encode())
        context.load_cert_chain(f"/proc/self/fd/{handle}")
    finally:
        os.close(handle)
    return context


def client_context(root_ca_pem: str) -> ssl.SSLContext:
    """Return a context that accepts certificates under that root.

    It checks no host name: the caller checks the role in the certificate instead.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False
    context.load_verify_locations(cadata=root_ca_pem)
    return context


def unverified_client_context() -> ssl.SSLContext:
    """Return a context that accepts any certificate, for data that is verified by a digest."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
