"""Joins a cluster as a new node: verifies the manager, then requests a certificate from it.

`cluster.daemon.membership.cluster_init` calls `fetch_root_ca` and then `request_certificate`. The
other side is `cluster.rpc.join_server`.
"""

import asyncio
import ssl
from typing import Final

from cluster.ca.credentials import Issued
from cluster.ca.identity import identity_of
from cluster.ca.join_token import is_root_of, parse_join_token
from cluster.errors import InvalidArgument, PermissionDenied, Unauthenticated, Unavailable
from cluster.model.nodes.node import Availability
from cluster.model.units import MAX_PORT
from cluster.rpc import join_messages
from cluster.rpc.error_status import LeaderRedirect, error_of_kind
from cluster.rpc.settings import JOIN_SERVER_NAME
from cluster.rpc.tls_context import client_context, unverified_client_context
from cluster.runtime.task_group import unavailable_after
from cluster.store.formats import NEWEST_FORMAT
from stack.version import package_version

_REDIRECTS: Final = 3
_TIMEOUT_S: Final = 10.0


async def fetch_root_ca(addr: str, token: str) -> str:
    """Return the root certificate of the cluster that the token belongs to.

    The certificate that the manager at `addr` (host:port) sends must match the digest in the token.

    Raises:
        InvalidArgument: "invalid join token": the token is malformed, or `addr` is not host:port.
        Unauthenticated: the manager belongs to another cluster, or only pretends to be a manager.
        Unavailable: it cannot be reached.
    """
    parsed = parse_join_token(token)
    response = await _send(
        addr, unverified_client_context(), join_messages.GetRootCa(), join_messages.RootCaResponse
    )
    if not is_root_of(parsed, response.root_ca_pem):
        raise Unauthenticated(
            f"the manager at {addr} is of another cluster than the token: the digest of its root"
            " certificate differs; check the address, or get a new token from that cluster"
        )
    return response.root_ca_pem


async def request_certificate(
    addr: str,
    token: str,
    root_ca_pem: str,
    csr_pem: str,
    *,
    availability: Availability,
    manager_addr: str,
    network_addr: str,
) -> Issued:
    """Join the cluster and return the new node's ID and certificate.

    A manager that is not the leader redirects the request to the leader.

    Args:
        addr: host:port of a manager.
        token: the join token, which decides the role.
        root_ca_pem: what `fetch_root_ca` returned.
        csr_pem: certificate signing request; the private key stays on this node.
        availability: whether the new node may get tasks at once.
        manager_addr: host:port on which other nodes reach it if it becomes a manager.
        network_addr: IP address to which other nodes send the traffic of networks.

    Raises:
        InvalidArgument: "invalid join token": it is not one of this cluster.
        FailedPrecondition: the cluster uses addresses of the other family, or a newer release.
        LeaderRedirect: the cluster has no leader.
        Unauthenticated: the manager's certificate is not valid in the cluster.
        Unavailable: it cannot be reached, or there were too many failed attempts.
    """
    request = join_messages.IssueCertificate(
        token=token.strip(),
        csr_pem=csr_pem,
        availability=availability,
        manager_addr=manager_addr,
        network_addr=network_addr,
        newest_format=NEWEST_FORMAT,
        version=package_version(),
    )
    context = client_context(root_ca_pem)
    for _ in range(_REDIRECTS):
        try:
            return (await _send(addr, context, request, join_messages.IssuedResponse)).certificate
        except LeaderRedirect as error:
            if not (addr := error.leader_addr):
                raise
    raise LeaderRedirect("the cluster has no leader: try again", "")


async def _send[Response: join_messages.JoinResponse](
    addr: str, context: ssl.SSLContext, request: join_messages.JoinRequest, expected: type[Response]
) -> Response:
    """Return the manager's response, or raise the error that it sends."""
    late = f"the manager at {addr} did not respond within {_TIMEOUT_S:.0f} s"
    async with unavailable_after(
        _TIMEOUT_S, f"{late}: check the address, the port and firewalls between"
    ):
        response = await _exchange(addr, context, request)
    if isinstance(response, join_messages.ErrorResponse):
        error = error_of_kind(response.kind, response.message, response.leader_addr)
        raise error or Unavailable(f"the manager at {addr} refused the request: {response.message}")
    if not isinstance(response, expected):
        raise Unavailable(f"the manager at {addr} sent the response to another request")
    return response


async def _exchange(
    addr: str, context: ssl.SSLContext, request: join_messages.JoinRequest
) -> join_messages.JoinResponse:
    host, port = split_addr(addr)
    try:
        reader, writer = await asyncio.open_connection(
            host, port, ssl=context, server_hostname=JOIN_SERVER_NAME
        )
    except ssl.SSLCertVerificationError as error:
        raise Unauthenticated(
            f"the manager at {addr} failed to authenticate as a member of the cluster:"
            f" {error.verify_message}; check the address and this machine's clock"
        ) from error
    except OSError as error:  # also TLS errors
        hint = "; a manager listens on IPv6 only if it advertises IPv6" if ":" in host else ""
        raise Unavailable(
            f"the manager at {addr} cannot be reached: {error.strerror or error};"
            f" check the address, the port and firewalls between{hint}"
        ) from error
    try:
        if context.verify_mode is ssl.CERT_REQUIRED:
            _check_is_manager(writer, addr)
        await join_messages.write_frame(writer, request)
        return await join_messages.read_frame(reader, join_messages.RESPONSES)
    except (OSError, join_messages.InvalidFrame) as error:
        raise Unavailable(f"the exchange with the manager at {addr} failed: {error}") from error
    finally:
        writer.close()


def split_addr(addr: str) -> tuple[str, int]:
    """Split host:port or [IPv6]:port.

    Raises:
        InvalidArgument: the address has another form.
    """
    host, _, port = addr.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not host or not port.isdecimal() or not 0 < int(port) <= MAX_PORT:
        raise InvalidArgument(f"address {addr!r} is not of the form host:port")
    return host, int(port)


def _check_is_manager(writer: asyncio.StreamWriter, addr: str) -> None:
    certificate: bytes | None = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    assert certificate is not None, "the handshake required a certificate"
    if identity_of(ssl.DER_cert_to_PEM_cert(certificate)).role != "manager":
        raise PermissionDenied(f"the node at {addr} is not a manager: use the address of a manager")
