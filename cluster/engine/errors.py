"""Translates the error responses of the local Docker Engine into the errors of `cluster.errors`.

`client` and `sdk_calls` raise them. ``stack-netd`` uses this module too, in
`cluster.network.engine_listing`.

This module matches text of the Docker Engine.
"""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from cluster import errors
from stack.engine_api.docker_phrases import NO_BIND_SOURCE, NO_PROGRAM, NO_SPACE, PORT_TAKEN
from stack.engine_api.task_reasons import TaskReason

_KINDS: Final[Mapping[int, type[errors.ClusterError]]] = {
    400: errors.InvalidArgument,
    401: errors.PermissionDenied,
    403: errors.PermissionDenied,
    404: errors.NotFound,
    409: errors.FailedPrecondition,
    501: errors.Unimplemented,
    503: errors.Unavailable,
}
_INTERNAL_SERVER_ERROR: Final = 500  # a pure module may not import `http` for its `HTTPStatus`
_SIGNS_OF_A_RESTART: Final = (  # of the engine or of its containerd: the request is not at fault
    "containerd.sock",
    "transport is closing",
    "client connection is closing",
    "context canceled",
    "daemon is shutting down",
    "ttrpc: closed",
)
_REASONS: Final[Mapping[TaskReason, tuple[str, ...]]] = {
    "no-bind-source": (NO_BIND_SOURCE,),
    "no-space": (NO_SPACE,),
    "port-taken": PORT_TAKEN,
    "no-program": NO_PROGRAM,
}


class EngineFailure(errors.ClusterError):
    """The engine could not carry out a request, and would fail again if it were repeated."""


def response_error(status: int, body: bytes) -> errors.ClusterError:
    """Return the error for a response with a status of 400 or higher."""
    message = response_message(status, body)
    if status == _INTERNAL_SERVER_ERROR and any(sign in message for sign in _SIGNS_OF_A_RESTART):
        return errors.Unavailable(message)
    reasons = (reason for reason, signs in _REASONS.items() if any(s in message for s in signs))
    return _KINDS.get(status, EngineFailure)(message).because(next(reasons, ""))


class EngineUnreachable(errors.Unavailable):
    """The engine cannot be reached; `problem` is the message without the question about dockerd."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"{problem}; is dockerd running?")
        self.problem = problem


def unreachable(socket: str, error: BaseException) -> errors.Unavailable:
    """Return the error for an engine that cannot be reached or closes the connection."""
    reason = (error.strerror if isinstance(error, OSError) else "") or str(error)
    if isinstance(error, TimeoutError):
        reason = "it does not respond in time"
    return EngineUnreachable(
        f"cannot reach the local Docker Engine at {socket}: {reason or type(error).__name__}"
    )


def response_message(status: int, body: bytes) -> str:
    """Return the message in the engine's response, or one that names the status."""
    try:
        content: Any = msgspec.json.decode(body)
        text = str(content.get("message") or "") if isinstance(content, dict) else ""
    except msgspec.DecodeError:
        text = body.decode(errors="replace").strip()
    return text or f"the Docker Engine returned HTTP status {status}"
