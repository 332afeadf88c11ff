"""Reads what users want to know of a certificate that the reverse proxy serves."""

from __future__ import annotations

from typing import NamedTuple

from cryptography import x509


class SiteCertificate(NamedTuple):
    """`names` may begin with "*."; `expires_s` is a Unix time."""

    names: list[str]
    issuer: str
    expires_s: int


def read_site_certificate(pem: bytes) -> SiteCertificate | None:
    """Return the first certificate in a file; None if there is none for names."""
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        issuer = certificate.issuer.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        return SiteCertificate(
            [name.lower() for name in names.get_values_for_type(x509.DNSName)],
            str(issuer[0].value) if issuer else "",
            int(certificate.not_valid_after_utc.timestamp()),
        )
    except Exception:  # noqa: BLE001 - a worker has sent it, and the library raises many kinds
        return None
