"""Builds the parts of Caddy's configuration, for `rules` and `forwarding`.

In Caddy's configuration a route has a matcher and a handler, and a request passes through the
routes in order until a handler responds. Names in braces are placeholders that Caddy fills in for
each request; ``{http.regexp.NAME.1}`` is the first group of the pattern that was called NAME.
"""

from typing import Final

from stack.engine.payloads import Json
from stack.engine_api.proxy import DIRECTORY

ROUTE: Final = "{http.vars.route}"
"""The path of the file of the request's route; empty if it has none."""


def route(match: Json, *handlers: Json) -> Json:
    """Return a route; an empty matcher takes every request."""
    return {"match": [match], "handle": handlers}


def then(*routes: Json) -> Json:
    """Return a handler that passes a request through further routes."""
    return {"handler": "subroute", "routes": routes}


def exists(*paths: str) -> Json:
    """Return a matcher that takes the first of these files that exists in `DIRECTORY`."""
    return {"file": {"root": DIRECTORY, "try_files": paths}}


def request_headers(**changes: object) -> Json:
    """Return a handler that changes the headers of a request."""
    return {"handler": "headers", "request": changes}


def response_headers(**changes: object) -> Json:
    """Return a handler that changes the headers of the response that a later handler gives."""
    return {"handler": "headers", "response": {**changes, "deferred": True}}


def matches(variable: str, name: str, pattern: str) -> Json:
    """Return a matcher for a pattern, whose groups later handlers know by `name`."""
    return {"vars_regexp": {variable: {"name": name, "pattern": pattern}}}


def response(status: int, body: str = "", headers: dict[str, str] | None = None) -> Json:
    """Return a handler that responds."""
    lists = {name: [value] for name, value in (headers or {}).items()}
    return {"handler": "static_response", "status_code": status, "body": body, "headers": lists}
