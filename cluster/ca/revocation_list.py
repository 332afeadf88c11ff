"""Checks a user's certificate revocation lists (CRLs), before the API's `tls_files` uses them."""

from typing import Final

from cryptography import x509

from cluster.model.units import SECOND_NS, Timestamp

_BEGIN: Final = b"-----BEGIN X509 CRL-----"


def checked_expiry(lists_pem: bytes, authorities_pem: bytes) -> Timestamp | None:
    """Return when the first of some lists expires; None if they never do.

    Raises:
        ValueError: there is no list, a damaged one, or one that none of the authorities has signed.
    """
    lists = [x509.load_pem_x509_crl(_BEGIN + text) for text in lists_pem.split(_BEGIN)[1:]]
    if not lists:
        raise ValueError("it has no revocation list in PEM")
    authorities = x509.load_pem_x509_certificates(authorities_pem)
    for one in lists:
        if not any(_has_signed(authority, one) for authority in authorities):
            raise ValueError("it is not signed by a CA of --tlscacert")
    ends = [int(one.next_update_utc.timestamp()) for one in lists if one.next_update_utc]
    return Timestamp(min(ends) * SECOND_NS) if ends else None


def _has_signed(authority: x509.Certificate, revoked: x509.CertificateRevocationList) -> bool:
    if authority.subject != revoked.issuer:
        return False
    return revoked.is_signature_valid(authority.public_key())  # type: ignore[arg-type]  # a CA's key signs
