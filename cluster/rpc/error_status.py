"""Maps the errors of `cluster.errors` to gRPC statuses and back.

`cluster.rpc.server` sends them, `cluster.rpc.channel` raises them again. The status code is for
other clients; the exact kind, and for `NotLeader` the leader's address, are in the trailing
metadata. The join protocol uses the same names of kinds.

This module matches text of gRPC.
"""

from typing import Final

import grpc

from cluster import errors

KIND_KEY: Final = "stackyard-error"
LEADER_KEY: Final = "stackyard-leader"

_CODES: Final[dict[type[errors.ClusterError], grpc.StatusCode]] = {
    errors.InvalidArgument: grpc.StatusCode.INVALID_ARGUMENT,
    errors.FailedPrecondition: grpc.StatusCode.FAILED_PRECONDITION,
    errors.PauseTimeout: grpc.StatusCode.FAILED_PRECONDITION,
    errors.DiskFull: grpc.StatusCode.FAILED_PRECONDITION,
    errors.DamagedBackup: grpc.StatusCode.FAILED_PRECONDITION,
    errors.Superseded: grpc.StatusCode.FAILED_PRECONDITION,
    errors.Contested: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NotFound: grpc.StatusCode.NOT_FOUND,
    errors.AlreadyExists: grpc.StatusCode.ALREADY_EXISTS,
    errors.PermissionDenied: grpc.StatusCode.PERMISSION_DENIED,
    errors.Removed: grpc.StatusCode.PERMISSION_DENIED,
    errors.Unauthenticated: grpc.StatusCode.UNAUTHENTICATED,
    errors.Unimplemented: grpc.StatusCode.UNIMPLEMENTED,
    errors.OutOfSequence: grpc.StatusCode.ABORTED,
    errors.Unavailable: grpc.StatusCode.UNAVAILABLE,
    errors.NotManager: grpc.StatusCode.UNAVAILABLE,
    errors.NotLeader: grpc.StatusCode.UNAVAILABLE,
}
_KINDS: Final = {kind.__name__: kind for kind in _CODES}
_BY_CODE: Final = {code: kind for kind, code in _CODES.items() if kind.__base__ not in _CODES}
"""The most general error for each code, for a status without a kind that this version knows."""

_NO_CONNECTION: Final = "failed to connect"  # gRPC has no code of its own for it


class LeaderRedirect(errors.NotLeader):
    """The manager is not the leader; `leader_addr` is the leader's host:port, "" if unknown."""

    def __init__(self, message: str, leader_addr: str) -> None:
        """Keep the leader's address."""
        super().__init__(message)
        self.leader_addr = leader_addr


class NotConnected(errors.Unavailable):
    """The connection could not be opened, so the request was not sent."""


class DeadlineExceeded(errors.Unavailable):
    """The connection is open, but there was no response within the timeout."""


def kind_of(error: errors.ClusterError) -> str:
    """Return the name of an error's kind on the wire."""
    return _kind(error).__name__


def code_of(error: errors.ClusterError) -> grpc.StatusCode:
    """Return the gRPC status code of an error."""
    return _CODES[_kind(error)]


def error_of_kind(kind: str, message: str, leader_addr: str) -> errors.ClusterError | None:
    """Return an error of the kind with that name, None if this version does not know it."""
    known = _KINDS.get(kind)
    if known is None:
        return None
    if known is errors.NotLeader:
        return LeaderRedirect(message, leader_addr)
    return errors.OutOfSequence() if known is errors.OutOfSequence else known(message)


def error_of_call(error: grpc.aio.AioRpcError, addr: str) -> errors.ClusterError:
    """Return the `ClusterError` for a failed call to the manager at `addr`."""
    details = error.details() or error.code().name
    metadata = {str(k): str(v) for k, v in error.trailing_metadata() or ()}
    known = error_of_kind(metadata.get(KIND_KEY, ""), details, metadata.get(LEADER_KEY, ""))
    if known is not None:
        return known
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return DeadlineExceeded(f"manager {addr} did not respond in time")
    if error.code() is grpc.StatusCode.UNAVAILABLE:
        if details.startswith(_NO_CONNECTION):
            return NotConnected(f"manager {addr} cannot be reached: {details}")
        return errors.Unavailable(f"manager {addr} cannot be reached: {details}")
    kind = _BY_CODE.get(error.code(), errors.Unavailable)
    return (
        errors.OutOfSequence()
        if kind is errors.OutOfSequence
        else kind(f"manager {addr}: {details}")
    )


def _kind(error: errors.ClusterError) -> type[errors.ClusterError]:
    return next((kind for kind in type(error).__mro__ if kind in _CODES), errors.Unavailable)
