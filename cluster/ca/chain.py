"""Splits, compares and verifies chains of certificates in PEM.

This module matches text of the PEM format.
"""

import functools
import hashlib
import re
from base64 import b64encode
from collections.abc import Sequence
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import serialization

_CACHED_SIGNATURES: Final = 4096  # the certificates of nodes are checked again and again
_CACHED_ISSUERS: Final = 64  # a cluster has few roots

_BLOCK: Final = re.compile(r"-----BEGIN CERTIFICATE-----\r?\n[^-]*+-----END CERTIFICATE-----\r?\n?")
_MAX_CHAIN_LENGTH: Final = 16


def certificates_in(pem: str) -> list[str]:
    """Return the certificates in a text, each with a newline at its end."""
    return [block.strip() + "\n" for block in _BLOCK.findall(pem)]


def digest_of(certificate_pem: str) -> str:
    """Return the SHA-256 of the first certificate's DER form, in hex.

    Raises:
        ValueError: it is not a certificate.
    """
    certificate = x509.load_pem_x509_certificate(certificate_pem.encode())
    return hashlib.sha256(certificate.public_bytes(serialization.Encoding.DER)).hexdigest()


@functools.lru_cache(maxsize=_CACHED_SIGNATURES)
def is_signed_by(certificate_pem: str, issuer_pem: str) -> bool:
    """Return whether a certificate names the issuer and is signed with the issuer's key.

    Raises:
        ValueError: one of them is not a certificate.
    """
    certificate = x509.load_pem_x509_certificate(certificate_pem.encode())
    issuer = x509.load_pem_x509_certificate(issuer_pem.encode())
    try:
        certificate.verify_directly_issued_by(issuer)
    except Exception:  # noqa: BLE001 - the library raises several kinds of errors if it is not
        return False
    return True


def is_self_signed(certificate_pem: str) -> bool:
    """Return whether it is a root; raises the errors of `is_signed_by`."""
    return is_signed_by(certificate_pem, certificate_pem)


def leads_to(chain_pem: str, roots_pem: str) -> bool:
    """Return whether a chain, which begins with the leaf, ends at one of the roots.

    Raises:
        ValueError: one of them is not a certificate.
    """
    leaf, *between = certificates_in(chain_pem)
    roots = certificates_in(roots_pem)
    return _leads_to(leaf, between, roots, _MAX_CHAIN_LENGTH)


def _leads_to(leaf: str, between: Sequence[str], roots: Sequence[str], depth: int) -> bool:
    if any(is_signed_by(leaf, root) for root in roots):
        return True
    return depth > 0 and any(
        is_signed_by(leaf, issuer) and _leads_to(issuer, between, roots, depth - 1)
        for issuer in between
        if issuer != leaf
    )


@functools.lru_cache(maxsize=_CACHED_ISSUERS)
def issuer_info(certificate_pem: str) -> tuple[str, str]:
    """Return an issuer's subject and public key in the form of the Engine API: DER in base64.

    Raises:
        ValueError: it is not a certificate.
    """
    issuer = x509.load_pem_x509_certificate(certificate_pem.encode())
    public_key = issuer.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return b64encode(issuer.subject.public_bytes()).decode(), b64encode(public_key).decode()
