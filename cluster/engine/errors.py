"""Translates what the local Docker Engine refuses into the errors of `cluster.errors`.

`client` and `sdk_calls` raise them, and the small listing of ``stack-netd``
(`cluster.network.engine_listing`).
"""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unavailable,
    Unimplemented,
)

_KINDS: Final[Mapping[int, type[ClusterError]]] = {
    400: InvalidArgument,
    401: PermissionDenied,
    403: PermissionDenied,
    404: NotFound,
    409: FailedPrecondition,
    501: Unimplemented,
    503: Unavailable,
}
_SIGNS_OF_A_RESTART: Final = (  # of the engine or of its containerd: the request is not at fault
    "containerd.sock",
    "transport is closing",
    "client connection is closing",
    "context canceled",
    "daemon is shutting down",
    "ttrpc: closed",
)


class EngineFailure(ClusterError):
    """The engine could not carry out a request, and would fail again if it were repeated."""


def response_error(status: int, body: bytes) -> ClusterError:
    """Return the error for a response with a status of 400 or higher."""
    message = response_message(status, body)
    if status == 500 and any(sign in message for sign in _SIGNS_OF_A_RESTART):
        return Unavailable(message)
    return _KINDS.get(status, EngineFailure)(message)


def unreachable(socket: str, error: BaseException) -> Unavailable:
    """Return the error for an engine that cannot be reached or closes the connection."""
    reason = (error.strerror if isinstance(error, OSError) else "") or str(error)
    if isinstance(error, TimeoutError):
        reason = "it does not respond in time"
    return Unavailable(
        f"cannot reach the local Docker Engine at {socket}: {reason or type(error).__name__}; "
        "is dockerd running?"
    )


def response_message(status: int, body: bytes) -> str:
    """Return the message in the engine's response, or one that names the status."""
    try:
        content: Any = msgspec.json.decode(body)
        text = str(content.get("message") or "") if isinstance(content, dict) else ""
    except msgspec.DecodeError:
        text = body.decode(errors="replace").strip()
    return text or f"the Docker Engine returned HTTP status {status}"
