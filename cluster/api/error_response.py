"""Makes responses of errors and JSON, and sends large ones as fast as the client reads.

The Docker client shows a message only if the content type is exactly ``application/json``: with a
character set behind it, the client prints the raw body instead.
"""

from http import HTTPStatus
from typing import Any

import msgspec
from aiohttp import web

from cluster import errors
from cluster.api.transport.http_server import start_stream
from cluster.api.transport.request_gate import closed_gate_of
from cluster.model.spec_struct import kept
from stack.engine_api.redaction import without_values
from stack.engine_api.wording import abridged

JSON = "application/json"
PART_BYTES = 1 << 16
"""TLS and the connection keep copies of what is written at once."""


class Conflict(errors.ClusterError):
    """The request conflicts with the state of the swarm; Docker Swarm answers it with 409."""


_STATUS: tuple[tuple[type[errors.ClusterError], int], ...] = (
    (errors.InvalidArgument, 400),
    (errors.FailedPrecondition, 400),
    (errors.Unauthenticated, 401),
    (errors.PermissionDenied, 403),
    (errors.NotFound, 404),
    (errors.AlreadyExists, 409),
    (Conflict, 409),
    # Docker Swarm answers 500 here, and its clients retry when they read the text.
    (errors.OutOfSequence, 500),
    (errors.Unimplemented, 501),
    (errors.Unavailable, 503),
)


def error_response(error: errors.ClusterError) -> web.Response:
    """Return the response that reports an error; a Docker client sees its kind by the status."""
    status = next(
        (status for kind, status in _STATUS if isinstance(error, kind)),
        HTTPStatus.INTERNAL_SERVER_ERROR,
    )
    if isinstance(error, errors.Unaccepted):
        losses = [loss.as_json() for loss in error.losses]
        return json_response({"message": str(error), "Losses": losses}, status=status)
    if isinstance(error, errors.Unavailable) and error.is_cut_off:
        return json_response({"message": str(error), "IsCutOff": True}, status=status)
    message = abridged(str(error)) if isinstance(error, errors.InvalidArgument) else str(error)
    return json_response({"message": message} | kept(Code=error.code), status=status)


def message_response(status: int, message: str) -> web.Response:
    """Return a response with a message in the form that every Docker client reads."""
    return json_response({"message": message}, status=status)


def json_response(content: Any, *, status: int = HTTPStatus.OK) -> web.Response:
    """Return `content` as JSON, the content type without a character set."""
    return raw_json_response(msgspec.json.encode(content), status=status)


def raw_json_response(body: bytes, *, status: int = HTTPStatus.OK) -> web.Response:
    """Return JSON that is already encoded."""
    return web.Response(status=status, body=body, headers={"Content-Type": JSON})


def without_values_in(response: web.StreamResponse) -> web.StreamResponse:
    """Return a response without values of variables and contents, if it is JSON."""
    if isinstance(response, web.Response) and response.content_type == JSON and response.body:
        assert isinstance(response.body, bytes)
        content = msgspec.json.decode(response.body)
        response.body = msgspec.json.encode(without_values(content))
    return response


def size_of(response: web.StreamResponse) -> int:
    """Return the size of a response that is not sent yet, 0 for one that was sent as a stream."""
    body = response.body if isinstance(response, web.Response) else None
    return len(body) if isinstance(body, bytes) else 0


async def sent(response: web.StreamResponse, http: web.BaseRequest) -> web.StreamResponse:
    """Send a large response in parts, as fast as the client reads; return a small one as it is.

    The HTTP library would hand it over as a whole, which TLS copies several times.
    """
    if size_of(response) <= PART_BYTES or http.method == "HEAD":
        return response
    assert isinstance(response, web.Response)
    assert isinstance(response.body, bytes)
    if gate := closed_gate_of(http):
        gate.charge(len(response.body))
    stream = web.StreamResponse(
        status=response.status, reason=response.reason, headers=response.headers
    )
    stream.content_length = len(response.body)
    try:
        await start_stream(stream, http)
        for start in range(0, len(response.body), PART_BYTES):
            await stream.write(response.body[start : start + PART_BYTES])
        await stream.write_eof()
    finally:
        response.body = None  # the error of a lost connection would keep it until a collection
    return stream


def empty_response(status: int = HTTPStatus.OK) -> web.Response:
    """Return a response without a body."""
    return web.Response(status=status)
