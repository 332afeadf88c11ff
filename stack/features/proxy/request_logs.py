"""Configures Caddy's logs, none of which has anything that may be secret, and the IDs of requests.

Users read Caddy's own messages and the requests that got no response. The *sample* is a small file
in memory with the latest requests, from which nodes count the failures of each route.
"""

from typing import Final

from stack.engine.payloads import Json
from stack.engine_api.proxy import SAMPLE_NAME
from stack.features.proxy.caddy_json import ROUTE, request_headers, response_headers, route

_LOG_SAMPLING: Final = {"interval": 60 * 10**9, "first": 100, "thereafter": 1000}
"""To spare the disk, the log takes 100 failed requests a minute, and then only each 1000th."""

_UNLOGGED_FIELDS: Final = ("request>uri", "request>headers", "resp_headers")
"""The parts of Caddy's log entries that can hold passwords, cookies and tokens."""

_ID_HEADER: Final = "X-Request-Id"
_ID_FIELD: Final = "uuid"
"""Caddy logs an ID under this name if it has made one. A client's own ID is never logged."""

_UNSAMPLED_FIELDS: Final = (
    *("request", "resp_headers", "bytes_read", "user_id", "duration", "size", _ID_FIELD),
)
_SAMPLE_FILE_MB: Final = 1
"""Caddy keeps two such files, each with about 10,000 requests."""

_REQUESTS: Final = "http.log.access"
_FOR_USERS: Final = ""  # the names of loggers follow `_REQUESTS`
_SAMPLE: Final = "sample"

SERVER_LOGS: Final = {"default_logger_name": _SAMPLE}
UNLOGGED: Final = {"handler": "vars", "log_skip": True}
LOGGED: Final = {"handler": "vars", "log_skip": False}
SAMPLED: Final = (
    LOGGED,
    {"handler": "log_append", "key": "route", "value": ROUTE},
    {"handler": "log_append", "key": "path", "value": "{http.request.orig_uri.path}"},
)
"""The handlers that put a request into the sample."""


def request_id_routes() -> list[Json]:
    """Return the routes that give a request and its response an ID.

    An ID that the client or the service has set stays, as the other one may check or sign it.
    """
    request_id = f"{{http.request.header.{_ID_HEADER}}}"
    make = request_headers(set={_ID_HEADER: ["{http.request.uuid}"]})
    copy = response_headers(set={_ID_HEADER: [request_id]}, require={"headers": {_ID_HEADER: None}})
    return [route({"vars": {request_id: [""]}}, make), route({}, copy)]


def logging_config() -> Json:
    """Return the configuration of all logs."""
    sample = _sample()
    failures = {"include": [_REQUESTS], "exclude": sample["include"], "sampling": _LOG_SAMPLING}
    return {
        "logs": {
            "default": {"encoder": _without("request"), "exclude": [_REQUESTS]},
            "requests": {"encoder": _without("path", "request>tls"), **failures},
            _SAMPLE: sample,
        }
    }


def log_failure(name: str, *, is_sampled: bool) -> tuple[Json, Json]:
    """Return the handlers that tell users why a request has got no response."""
    loggers = [_FOR_USERS, _SAMPLE] if is_sampled else [_FOR_USERS]
    choose_loggers = {"handler": "vars", "access_logger_names": loggers}
    return choose_loggers, {"handler": "log_append", "key": "error", "value": name}


def _without(*names: str) -> Json:
    """Return an encoder for users. Each field that it keeps costs time in every sampled request."""
    fields = {name: {"filter": "delete"} for name in (*_UNLOGGED_FIELDS, *names)}
    return {"format": "filter", "wrap": {"format": "json"}, "fields": fields}


def _sample() -> Json:
    fields = {name: {"filter": "delete"} for name in _UNSAMPLED_FIELDS}
    fields["path"] = {"filter": "hash"}
    bare = {"format": "json", "message_key": "", "level_key": "", "name_key": ""}
    return {
        "include": [f"{_REQUESTS}.{_SAMPLE}"],
        "encoder": {"format": "filter", "wrap": bare, "fields": fields},
        "writer": {
            "output": "file",
            "filename": f"{{env.XDG_DATA_HOME}}/{SAMPLE_NAME}.log",
            "roll_size_mb": _SAMPLE_FILE_MB,
            "roll_keep": 1,
            "roll_gzip": False,
        },
    }
