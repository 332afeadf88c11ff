"""The certificate authority: creates or imports a root, and signs the certificates of nodes.

Only the public key of a certificate request is used. The authority sets subject, names, usage and
validity, so that no request can claim another node, role or cluster. `issuer` decides who gets a
certificate, `root_rotation` replaces the root.
"""

import datetime
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cluster.ca.chain import is_self_signed
from cluster.ca.credentials import private_pem
from cluster.ca.identity import ROLE_NAMES
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.cluster import RootCa
from cluster.model.ids import ClusterId, NodeId
from cluster.model.nodes.node import Role
from cluster.model.units import SECOND_NS, DurationNs, Timestamp

_MIN_KEY_BITS: Final = 256  # no key may be weaker than those that the cluster makes itself
_SITE_VALIDITY_DAYS: Final = 90  # as long as Let's Encrypt gives to a web server

BACKDATE_NS: Final = 3600 * SECOND_NS
"""Certificates are valid from an hour before they are signed, since the clocks of nodes differ."""

_UNREADABLE = (
    ValueError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension
)  # fmt: skip
"""Raised by the library for invalid certificates and requests."""

_ROOT_VALIDITY = datetime.timedelta(days=20 * 365 + 5)


def new_root_ca(now: Timestamp, common_name: str = "swarm-ca") -> RootCa:
    """Create a root: an ECDSA P-256 key with a self-signed certificate, valid for 20 years."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    begins = _date(Timestamp(now - BACKDATE_NS))
    ends = _date(now) + _ROOT_VALIDITY
    certificate = (
        _builder(name, name, key.public_key(), begins, ends, is_authority=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return RootCa(cert_pem=_pem(certificate), key_pem=private_pem(key))


def imported_root_ca(cert_pem: str, key_pem: str, now: Timestamp) -> RootCa:
    """Check and return a root that was created elsewhere.

    Raises:
        InvalidArgument: it cannot sign for nodes, is not valid now, or the key does not match.
    """
    try:
        certificate = x509.load_pem_x509_certificate(cert_pem.encode())
        public_key = certificate.public_key()
        is_authority = _may_sign(certificate)
    except _UNREADABLE as error:
        raise InvalidArgument(
            "CAConfig.SigningCACert: not readable as a PEM certificate"
        ) from error
    try:
        key = serialization.load_pem_private_key(key_pem.encode(), password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise InvalidArgument(
            "CAConfig.SigningCAKey: not readable as a PEM key without passphrase"
        ) from error
    if not isinstance(key, ec.EllipticCurvePrivateKey) or key.curve.key_size < _MIN_KEY_BITS:
        raise InvalidArgument("CAConfig.SigningCAKey: must be an ECDSA key of at least 256 bits")
    if public_key != key.public_key():
        raise InvalidArgument("CAConfig.SigningCAKey: is not the key of SigningCACert")
    if not is_authority:
        raise InvalidArgument("CAConfig.SigningCACert: is not a CA that may sign certificates")
    if not is_self_signed(cert_pem):
        raise InvalidArgument("CAConfig.SigningCACert: must be a root, signed by its own key")
    if not certificate.not_valid_before_utc <= _date(now) < certificate.not_valid_after_utc:
        raise InvalidArgument(
            "CAConfig.SigningCACert: is valid from "
            f"{certificate.not_valid_before_utc} to {certificate.not_valid_after_utc}, not now"
        )
    return RootCa(cert_pem=_pem(certificate), key_pem=private_pem(key))


def new_key_and_request(domain: str = "") -> tuple[str, str]:
    """Create the private key of a node or a domain, and a certificate request for it.

    Returns:
        The key (a secret) and the request, both as PEM.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    builder = x509.CertificateSigningRequestBuilder(x509.Name([]))  # the authority sets the subject
    if domain:
        names = x509.SubjectAlternativeName([x509.DNSName(domain)])
        builder = builder.add_extension(names, critical=True)
    request = builder.sign(key, hashes.SHA256())
    return private_pem(key), request.public_bytes(serialization.Encoding.PEM).decode()


def request_for(key_pem: str) -> str:
    """Return a certificate request for the key that a node already has, as PEM."""
    key = serialization.load_pem_private_key(key_pem.encode(), password=None)
    assert isinstance(key, ec.EllipticCurvePrivateKey), "it was checked when it was loaded"
    request = x509.CertificateSigningRequestBuilder(x509.Name([])).sign(key, hashes.SHA256())
    return request.public_bytes(serialization.Encoding.PEM).decode()


def is_request_for(csr_pem: str, certificate_pem: str) -> bool:
    """Return whether a request was signed with the key of a certificate.

    Raises:
        InvalidArgument: one of them is invalid.
    """
    with InvalidArgument.wraps("the certificate is not readable", *_UNREADABLE):
        key = x509.load_pem_x509_certificate(certificate_pem.encode()).public_key()
    return _requested_key(csr_pem) == key


def new_placeholder(now: Timestamp) -> str:
    """Return a web server's new self-signed certificate for no domain, and its key, as PEM."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Stackyard placeholder")])
    begins = _date(Timestamp(now - BACKDATE_NS))
    ends = _date(now) + _ROOT_VALIDITY
    names = x509.SubjectAlternativeName([x509.DNSName("placeholder.invalid")])
    certificate = (
        _builder(name, name, key.public_key(), begins, ends, is_authority=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(names, critical=False)
        .sign(key, hashes.SHA256())
    )
    return _pem(certificate) + private_pem(key)


def _may_sign(certificate: x509.Certificate) -> bool:
    try:
        constraints = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value
    except x509.ExtensionNotFound:
        return False
    try:
        usage = certificate.extensions.get_extension_for_class(x509.KeyUsage).value
    except x509.ExtensionNotFound:
        return constraints.ca
    return constraints.ca and usage.key_cert_sign


class Authority:
    """Signs with one root."""

    def __init__(self, root: RootCa) -> None:
        """Load the root's certificate and key.

        Raises:
            ValueError: they are not PEM, or the key is not an ECDSA key.
        """
        key = serialization.load_pem_private_key(root.key_pem.encode(), password=None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError("the root CA's key is not an ECDSA key")  # noqa: TRY004 - a wrong value
        self._key = key
        self._certificate = x509.load_pem_x509_certificate(root.cert_pem.encode())

    def cross_sign(self, root_pem: str) -> str:
        """Sign another root's key with this root, and return the certificate that links the two.

        The certificate expires as soon as either root does.
        """
        root = x509.load_pem_x509_certificate(root_pem.encode())
        own = self._certificate
        begins = max(root.not_valid_before_utc, own.not_valid_before_utc)
        ends = min(root.not_valid_after_utc, own.not_valid_after_utc)
        link = _builder(
            root.subject, own.subject, root.public_key(), begins, ends, is_authority=True
        )
        return self._signed(link.add_extension(_subject_key_identifier(root), critical=False))

    def sign(
        self,
        csr_pem: str,
        *,
        node_id: NodeId,
        role: Role,
        cluster_id: ClusterId,
        validity_ns: DurationNs,
        now: Timestamp,
    ) -> str:
        """Sign a node's certificate and return it as PEM.

        Args:
            csr_pem: the request; only its public key is used.
            node_id: the common name, and a DNS name for TLS.
            role: the organizational unit, and another DNS name.
            cluster_id: the organization.
            validity_ns: the validity from `now`, limited to that of the root.
            now: the current time.

        Raises:
            InvalidArgument: the request is not PEM, its key is not an ECDSA key of at least 256
                bits, or it is not signed with that key.
            FailedPrecondition: the root has expired.
        """
        public_key = _requested_key(csr_pem)
        subject = x509.Name(
            [
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, cluster_id),
                x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, ROLE_NAMES[role]),
                x509.NameAttribute(NameOID.COMMON_NAME, node_id),
            ]
        )
        issuer = self._certificate
        if issuer.not_valid_after_utc <= _date(now):
            raise FailedPrecondition(
                f"the cluster's root certificate expired on {issuer.not_valid_after_utc:%Y-%m-%d}"
            )
        begins = _date(Timestamp(now - BACKDATE_NS))
        ends = min(_date(Timestamp(now + validity_ns)), issuer.not_valid_after_utc)
        names = x509.SubjectAlternativeName([x509.DNSName(ROLE_NAMES[role]), x509.DNSName(node_id)])
        purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        return self._signed(
            _builder(subject, issuer.subject, public_key, begins, ends, is_authority=False)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
            .add_extension(names, critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
        )

    def sign_site(self, csr_pem: str, domain: str, now: Timestamp) -> str:
        """Sign a web server's certificate for 90 days, and return it as PEM."""
        begins = _date(Timestamp(now - BACKDATE_NS))
        ends = _date(now) + datetime.timedelta(days=_SITE_VALIDITY_DAYS)
        issuer = self._certificate.subject
        key = _requested_key(csr_pem)
        return self._signed(
            _builder(x509.Name([]), issuer, key, begins, ends, is_authority=False)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .add_extension(x509.SubjectAlternativeName([x509.DNSName(domain)]), critical=True)
        )

    def _signed(self, builder: x509.CertificateBuilder) -> str:
        # copied from the issuer, as there is more than one way to compute it
        own = _subject_key_identifier(self._certificate)
        issuer = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)
        return _pem(builder.add_extension(issuer, critical=False).sign(self._key, hashes.SHA256()))


def _requested_key(csr_pem: str) -> ec.EllipticCurvePublicKey:
    try:
        request = x509.load_pem_x509_csr(csr_pem.encode())
        public_key = request.public_key()
        is_signed = isinstance(public_key, ec.EllipticCurvePublicKey) and request.is_signature_valid
    except _UNREADABLE as error:
        raise InvalidArgument("the certificate request is not readable as PEM") from error
    if (
        not isinstance(public_key, ec.EllipticCurvePublicKey)
        or public_key.curve.key_size < _MIN_KEY_BITS
    ):
        raise InvalidArgument(
            "the certificate request's key must be an ECDSA key of at least 256 bits"
        )
    if not is_signed:
        raise InvalidArgument("the certificate request is not signed with its own key")
    return public_key


def _subject_key_identifier(certificate: x509.Certificate) -> x509.SubjectKeyIdentifier:
    try:
        return certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(certificate.public_key())


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: CertificatePublicKeyTypes,
    begins: datetime.datetime,
    ends: datetime.datetime,
    *,
    is_authority: bool,
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=not is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(begins)
        .not_valid_after(ends)
        # no path length, as later roots that this one cross-signs are part of the chain
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
    )


def _date(timestamp: Timestamp) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(timestamp // SECOND_NS, tz=datetime.UTC)


def _pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()
