"""Converts between values and the parts of the Engine API's requests and responses.

`stack.engine.connection` sends and receives them. This module matches text of Docker Swarm.
"""

import json
import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

from stack.engine_api.docker_phrases import OUT_OF_SEQUENCE, PAGE_NOT_FOUND
from stack.engine_api.losses import loss_from
from stack.errors import (
    Conflict,
    CutOff,
    EngineError,
    NotFound,
    OutOfSequence,
    Unaccepted,
    Unavailable,
)
lazy from stack.engine_api.error_codes import ErrorCode

_MAX_ERROR_TEXT = 300  # characters of a response that is not an API error
_ERRORS: Mapping[int, type[EngineError]] = {
    HTTPStatus.NOT_FOUND: NotFound,
    HTTPStatus.CONFLICT: Conflict,
    HTTPStatus.SERVICE_UNAVAILABLE: Unavailable,
}
_BYTES = "application/octet-stream"

_COMMANDS = {
    "swarm init": "cluster init",
    "swarm join": "cluster join",
    "swarm leave": "cluster leave",
    "swarm join-token": "cluster token",
    "swarm unlock": "cluster unlock",
    "node ls": "node ls",
    "node rm": "node rm",
    "node update": "node update",
}
"""The commands of Docker's client that an engine's messages recommend, with ours instead."""
_ADVICE = rf'"docker ({"|".join(_COMMANDS)})(?![\w-])'
_GRPC_PREFIX = "(?s)^rpc error: code = .*? desc = "  # of some messages of Docker's managers


def request_target(path: str, query: Mapping[str, object] | None) -> str:
    """Return a path with its query.

    Raises:
        NotFound: a name in the path is empty. The server would take that for another route.
    """
    if "" in path.partition("?")[0].split("/")[1:]:
        raise NotFound(
            HTTPStatus.NOT_FOUND,
            "a name is empty: check the command's arguments for a variable that is not set",
        )
    return path + _query_string(query)


def _query_string(query: Mapping[str, object] | None) -> str:
    texts = {
        name: json.dumps(value) if isinstance(value, dict) else str(value)
        for name, value in (query or {}).items()
        if value is not None
    }
    return f"?{urlencode(texts, quote_via=quote)}" if texts else ""


def encoded_body(
    method: str, body: object, more_headers: Mapping[str, str] | None = None
) -> tuple[dict[str, str], bytes | None]:
    """Return the headers that belong to one request, and its body as it is sent."""
    headers = dict(more_headers or {})
    if isinstance(body, bytes):
        headers["Content-Type"] = _BYTES
        return headers, body
    if body is not None:
        headers["Content-Type"] = "application/json"
        return headers, json.dumps(body).encode()
    if method == "POST":
        headers["Content-Length"] = "0"
    return headers, None


def decoded_body(content_type: str, data: bytes) -> Any:
    """Return the decoded JSON of a response, its bytes if it is binary, or else None."""
    if content_type == _BYTES:
        return data
    if not data or not content_type.startswith("application/json"):
        return None
    try:
        return json.loads(data)
    except ValueError as error:
        raise EngineError(HTTPStatus.OK, f"the server sent invalid JSON: {error}") from None


def error_of(status: int, data: bytes) -> EngineError | Unaccepted:
    """Return the error that a response reports."""
    code: ErrorCode = ""
    try:
        body = json.loads(data)
        message = body["message"]
        code = body.get("Code", "")
        if "Losses" in body:
            return Unaccepted(tuple(map(loss_from, body["Losses"])))
        if "IsCutOff" in body:
            return CutOff(status, message)
    except ValueError, KeyError, TypeError:
        text = " ".join(data.decode(errors="replace").split())  # perhaps a page of a web server
        message = text[:_MAX_ERROR_TEXT] or f"HTTP status {status}"
    message = re.sub(_GRPC_PREFIX, "", str(message))
    message = re.sub(_ADVICE, lambda found: f'"stack {_COMMANDS[found[1]]}', message)
    if message == PAGE_NOT_FOUND:
        message += ": not supported by Docker Swarm"
    if OUT_OF_SEQUENCE in message:
        return OutOfSequence(status, message)
    error = _ERRORS.get(status, EngineError)(status, message)
    error.code = code
    return error
