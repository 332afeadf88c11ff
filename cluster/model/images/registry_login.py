"""Registry credentials with which nodes pull the image of a service."""

from typing import Any
lazy import base64  # `stack` starts faster without them
lazy import binascii

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.ids import ServiceId
from cluster.model.spec_struct import ObjectStruct

_URL_SAFE = str.maketrans("-_", "+/")


class RegistryAuth(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The ``X-Registry-Auth`` header of a client: base64 of a JSON object.

    It is not a part of the spec: the API never shows it, a change replaces no tasks, and agents
    never write it to disk.
    """

    encoded: str

    def __repr__(self) -> str:
        """Hide the credentials, which might end in a log or an error."""
        return "RegistryAuth(<hidden>)"


class RegistryLogin(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The credentials of a service, as sent to its nodes."""

    service_id: ServiceId
    auth: RegistryAuth


def decode_registry_auth(encoded: str) -> dict[str, Any]:
    """Decode an ``X-Registry-Auth`` header, in the standard or the URL-safe alphabet of base64.

    Raises:
        InvalidArgument: it is not base64 of a JSON object; the message does not contain it.
    """
    text = encoded.translate(_URL_SAFE).rstrip("=")
    try:
        data = base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
        content = msgspec.json.decode(data or b"{}")
    except binascii.Error, ValueError, msgspec.DecodeError, RecursionError:
        content = None
    if not isinstance(content, dict):
        raise InvalidArgument(
            "X-Registry-Auth: is not base64 of a JSON object: give username, password and "
            "serveraddress, or identitytoken"
        )
    return content
