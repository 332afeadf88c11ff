"""Signs the requests of an ACME account, as JSON Web Signatures with ES256 (RFC 7515)."""

import base64
import hashlib
import hmac
from typing import Final, cast

import msgspec
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, utils

from cluster.model.spec_struct import Json

_NUMBER_BYTES: Final = 32  # of a coordinate on the curve P-256, and of each half of a signature


class AccountKey:
    """A P-256 key, with its `public` JSON Web Key and that key's `thumbprint` (RFC 7638)."""

    def __init__(self, pem: bytes) -> None:
        self._key = cast(
            "ec.EllipticCurvePrivateKey", serialization.load_pem_private_key(pem, None)
        )
        point = self._key.public_key().public_numbers()
        x = base64url(point.x.to_bytes(_NUMBER_BYTES))
        y = base64url(point.y.to_bytes(_NUMBER_BYTES))
        self.public = {"crv": "P-256", "kty": "EC", "x": x, "y": y}
        self.thumbprint = base64url(hashlib.sha256(msgspec.json.encode(self.public)).digest())

    def in_sec1(self) -> str:
        """Return the private key in the form of PEM that lego reads."""
        form = serialization.PrivateFormat.TraditionalOpenSSL
        pem = self._key.private_bytes(
            serialization.Encoding.PEM, form, serialization.NoEncryption()
        )
        return pem.decode()

    def sign(self, header: Json, payload: Json | None) -> Json:
        """Return the body of a request; one without a payload only reads."""
        head = base64url(msgspec.json.encode({"alg": "ES256", **header}))
        body = "" if payload is None else base64url(msgspec.json.encode(payload))
        der = self._key.sign(f"{head}.{body}".encode(), ec.ECDSA(hashes.SHA256()))
        signature = b"".join(
            number.to_bytes(_NUMBER_BYTES) for number in utils.decode_dss_signature(der)
        )
        return {"protected": head, "payload": body, "signature": base64url(signature)}

    def binding(self, url: str, key_id: str, mac_key: str) -> Json:
        """Return the public key, signed with a key from the authority (RFC 8555, section 7.3.4).

        `url` is that of the request for a new account, and `mac_key` is in base64url.
        """
        head = base64url(msgspec.json.encode({"alg": "HS256", "kid": key_id, "url": url}))
        body = base64url(msgspec.json.encode(self.public))
        secret = base64.urlsafe_b64decode(f"{mac_key}==")  # surplus padding is ignored
        signature = hmac.digest(secret, f"{head}.{body}".encode(), "sha256")
        return {"protected": head, "payload": body, "signature": base64url(signature)}


def base64url(data: bytes) -> str:
    """Encode bytes as ACME wants them: safe for URLs, and without padding."""
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
