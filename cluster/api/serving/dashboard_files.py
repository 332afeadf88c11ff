"""Serves the files of the dashboard (``stack dashboard``), to everybody who reaches the API.

They hold no data: the dashboard fetches that through the API, with the rights of its user. The
files are read once, when the server starts, into a table by their paths. Nothing else below
``/ui/`` is ever opened, and all files are of the same release, also while a new one is installed.
"""

import gzip
import hashlib
from collections.abc import Mapping
from functools import cached_property
from http import HTTPStatus
from pathlib import Path
from typing import Final

from aiohttp import web

from cluster.api.error_response import message_response
from stack.engine_api.docker_phrases import PAGE_NOT_FOUND

_TAG_DIGITS: Final = 32  # of a file's hash, enough to tell its versions apart

ROOT: Final = "/ui/"
"""Where the dashboard is."""

SESSION: Final = "/ui/session"
"""The one path below it that is no file (`cluster.api.routes.dashboard`)."""

_DIRECTORY: Final = Path(__file__).parents[1] / "dashboard"
_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".svg": "image/svg+xml",
    ".json": "application/json",
    ".txt": "text/plain; charset=utf-8",
}

SECURITY_HEADERS: Final[Mapping[str, str]] = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self' data:; connect-src 'self'; font-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Permissions-Policy": "camera=(), geolocation=(), microphone=(), payment=(), usb=()",
}
"""What the dashboard may do in a browser: load its own files and use the API it came from."""


def is_dashboard_file(path: str) -> bool:
    """Whether a path names a file of the dashboard, which needs no credentials."""
    return path == ROOT.rstrip("/") or (path.startswith(ROOT) and path != SESSION)


class DashboardFile:
    """One file in memory."""

    def __init__(self, path: Path) -> None:
        self.body = path.read_bytes()
        self.content_type = _TYPES[path.suffix]
        self.tag = f'"{hashlib.sha256(self.body).hexdigest()[:_TAG_DIGITS]}"'

    @cached_property
    def squeezed(self) -> bytes:
        """The compressed content."""
        return gzip.compress(self.body, mtime=0)


class DashboardFiles:
    """The files of the dashboard by their paths below ``/ui/``."""

    def __init__(self, directory: Path = _DIRECTORY) -> None:
        self._files = {
            path.relative_to(directory).as_posix(): DashboardFile(path)
            for path in sorted(directory.rglob("*"))
            if path.is_file() and path.suffix in _TYPES
        }

    def answer(self, http: web.BaseRequest) -> web.Response:
        """Return a file, or a 404 for any path that is not in the table."""
        if http.method not in {"GET", "HEAD"}:
            return message_response(
                HTTPStatus.METHOD_NOT_ALLOWED, "the files of the dashboard can only be read"
            )
        path = http.rel_url.raw_path
        if path == ROOT.rstrip("/"):
            return web.Response(status=HTTPStatus.PERMANENT_REDIRECT, headers={"Location": ROOT})
        file = self._files.get(path.removeprefix(ROOT) or "index.html")
        if file is None:
            return message_response(HTTPStatus.NOT_FOUND, PAGE_NOT_FOUND)
        headers = {
            **SECURITY_HEADERS,
            "Cache-Control": "no-cache",  # browsers revalidate, and get 304 until an upgrade
            "ETag": file.tag,
            "Vary": "Accept-Encoding",
        }
        if file.tag in http.headers.get("If-None-Match", ""):
            return web.Response(status=HTTPStatus.NOT_MODIFIED, headers=headers)
        headers["Content-Type"] = file.content_type
        body = file.body
        if "gzip" in http.headers.get("Accept-Encoding", ""):
            headers["Content-Encoding"] = "gzip"
            body = file.squeezed
        return web.Response(body=body, headers=headers)
