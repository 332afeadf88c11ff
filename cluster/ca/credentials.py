"""Holds a node's credentials: its private key, its certificate and the root that it trusts.

`credentials_file` stores them; `cluster.rpc` authenticates connections with them.
"""

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat

from cluster.ca.chain import certificates_in, is_signed_by, issuer_info, leads_to
from cluster.ca.identity import NodeIdentity, identity_of
from cluster.model.ids import NodeId
from cluster.model.nodes.node import TlsInfo
from cluster.model.spec_struct import ObjectStruct


class Issued(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A new certificate with its chain, and the root that the node has to trust.

    It is sent to the node as it is, so its fields are a wire format.
    """

    node_id: NodeId
    certificate_pem: str
    root_ca_pem: str
    raft_id: int = 0  # of a manager

    def with_key(self, key_pem: str) -> NodeCredentials:
        """Return the credentials of the node that has requested it for this private key."""
        return NodeCredentials(
            key_pem=key_pem, certificate_pem=self.certificate_pem, root_ca_pem=self.root_ca_pem
        )


class NodeCredentials(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The credentials in PEM.

    After a root rotation, the certificate is followed by the chain to older roots, which other
    nodes may still trust.
    """

    key_pem: str  # the private key, which never leaves the node
    certificate_pem: str
    root_ca_pem: str  # the trusted root

    @property
    def identity(self) -> NodeIdentity:
        """The identity in the certificate."""
        return identity_of(self.certificate_pem)

    def __repr__(self) -> str:
        """Return the node's ID, without the key."""
        return f"NodeCredentials(node={self.identity.node_id!r})"


def belong_together(credentials: NodeCredentials) -> bool:
    """Return whether the certificate matches the key, and its chain ends at the root.

    Raises:
        ValueError: a part is not valid PEM.
    """
    key = serialization.load_pem_private_key(credentials.key_pem.encode(), password=None)
    certificate = x509.load_pem_x509_certificate(credentials.certificate_pem.encode())
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        return False
    if not leads_to(credentials.certificate_pem, credentials.root_ca_pem):
        return False
    return certificate.public_key() == key.public_key()


def encrypted_key(key_pem: str, wrapping: bytes) -> str:
    """Encrypt a private key with a key of 32 bytes, and return it as PEM (PKCS #8)."""
    key = serialization.load_pem_private_key(key_pem.encode(), password=None)
    encryption = serialization.BestAvailableEncryption(wrapping.hex().encode())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption).decode()


def decrypted_key(key_pem: str, wrapping: bytes) -> str | None:
    """Decrypt the result of `encrypted_key`; return None if the key does not match."""
    try:
        key = serialization.load_pem_private_key(key_pem.encode(), wrapping.hex().encode())
    except ValueError:
        return None
    return private_pem(key)


def private_pem(key: PrivateKeyTypes) -> str:
    """Return a private key as PEM (PKCS #8) without encryption."""
    plain = serialization.NoEncryption()
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, plain).decode()


def in_sec1(key_pem: bytes) -> str:
    """Return a private key of an elliptic curve in the form of PEM that lego reads."""
    key = serialization.load_pem_private_key(key_pem, password=None)
    plain = serialization.NoEncryption()
    return key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, plain).decode()


def tls_info(credentials: NodeCredentials) -> TlsInfo:
    """Return the trusted root and the issuer of the certificate, in the form of the Engine API."""
    leaf, *between = certificates_in(credentials.certificate_pem)
    candidates = [*between, *certificates_in(credentials.root_ca_pem)]
    issuer = next(candidate for candidate in candidates if is_signed_by(leaf, candidate))
    subject, public_key = issuer_info(issuer)
    return TlsInfo(
        trust_root=credentials.root_ca_pem,
        cert_issuer_subject=subject,
        cert_issuer_public_key=public_key,
    )
