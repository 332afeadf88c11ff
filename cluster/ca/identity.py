"""Reads whom a certificate names: a node with its role and cluster, or sites of the proxy."""

from functools import lru_cache
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.x509.oid import NameOID

from cluster.errors import Unauthenticated
from cluster.model.ids import ClusterId, NodeId
from cluster.model.nodes.node import Role
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import SECOND_NS, Timestamp

_CACHED_SITE_CERTIFICATES: Final = 4096  # parsing is slow, and the same files are read often

ROLE_NAMES: Final[dict[Role, str]] = {"manager": "swarm-manager", "worker": "swarm-worker"}
"""The roles in certificates, as organizational unit and DNS name."""

_NAME_PARTS = {
    NameOID.COMMON_NAME: "commonName",
    NameOID.ORGANIZATION_NAME: "organizationName",
    NameOID.ORGANIZATIONAL_UNIT_NAME: "organizationalUnitName",
}
_ROLES: Final[dict[str, Role]] = {name: role for role, name in ROLE_NAMES.items()}


class NodeIdentity(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The subject and validity of a node's certificate."""

    node_id: NodeId
    role: Role
    cluster_id: ClusterId
    not_before: Timestamp
    not_after: Timestamp


def identity_of(certificate_pem: str) -> NodeIdentity:
    """Return the identity in a certificate that was already verified.

    Raises:
        Unauthenticated: it is not the certificate of a node.
    """
    try:
        certificate = x509.load_pem_x509_certificate(certificate_pem.encode())
    except ValueError as error:
        raise Unauthenticated("the certificate is not readable as PEM") from error
    role = _ROLES.get(_name_part(certificate, NameOID.ORGANIZATIONAL_UNIT_NAME))
    if role is None:
        raise Unauthenticated(
            "the certificate's organizational unit is neither swarm-manager nor swarm-worker"
        )
    return NodeIdentity(
        node_id=NodeId(_name_part(certificate, NameOID.COMMON_NAME)),
        role=role,
        cluster_id=ClusterId(_name_part(certificate, NameOID.ORGANIZATION_NAME)),
        not_before=Timestamp(int(certificate.not_valid_before_utc.timestamp()) * SECOND_NS),
        not_after=_expiry(certificate),
    )


def expiry_of(certificate_pem: str) -> Timestamp:
    """Return when the first certificate in a text expires.

    Raises:
        ValueError: there is none.
    """
    return _expiry(x509.load_pem_x509_certificate(certificate_pem.encode()))


class SiteCertificate(NamedTuple):
    """A web server's certificate; `names` may begin with "*.", and `expires_s` is a Unix time."""

    names: list[str]
    issuer: str
    expires_s: int
    lifetime_s: int


@lru_cache(maxsize=_CACHED_SITE_CERTIFICATES)
def read_site_certificate(pem: bytes) -> SiteCertificate | None:
    """Return the first certificate in a file; None if it is unreadable or has no SAN extension."""
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        issuer = certificate.issuer.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        ends = certificate.not_valid_after_utc
        return SiteCertificate(
            [name.lower() for name in names.get_values_for_type(x509.DNSName)],
            str(issuer[0].value) if issuer else "",
            int(ends.timestamp()),
            int((ends - certificate.not_valid_before_utc).total_seconds()),
        )
    except Exception:  # noqa: BLE001 - it comes from outside, and the library raises many kinds
        return None


def issuer_key_and_serial(pem: bytes) -> tuple[bytes, bytes]:
    """Return the identifier of the key that has signed a certificate, and its serial as in DER.

    Raises:
        ValueError: the certificate is unreadable, or does not name that key.
    """
    certificate = x509.load_pem_x509_certificate(pem)
    serial = certificate.serial_number
    for extension in certificate.extensions:
        value = extension.value
        if isinstance(value, x509.AuthorityKeyIdentifier) and value.key_identifier:
            length = serial.bit_length() // 8 + 1  # with room for the sign
            return value.key_identifier, serial.to_bytes(length, signed=True)
    raise ValueError("the certificate does not name the key of its issuer")


def _expiry(certificate: x509.Certificate) -> Timestamp:
    return Timestamp(int(certificate.not_valid_after_utc.timestamp()) * SECOND_NS)


def _name_part(certificate: x509.Certificate, oid: x509.ObjectIdentifier) -> str:
    parts = certificate.subject.get_attributes_for_oid(oid)
    if len(parts) != 1 or not parts[0].value:
        raise Unauthenticated(f"the certificate's subject must name one {_NAME_PARTS[oid]}")
    value = parts[0].value
    return value if isinstance(value, str) else value.decode()
