"""Tells which image of an index an attestation is about, for the client and the managers alike.

An attestation is a part of an index that records how one of its images was built.
"""

from typing import Final

_SUBJECT: Final = "vnd.docker.reference.digest"


def attested_digest(annotations: object) -> str:
    """Return the digest that the annotations of an index's part name; "" if it attests nothing."""
    digest = annotations.get(_SUBJECT) if isinstance(annotations, dict) else None
    return digest if isinstance(digest, str) else ""
