"""A registry on this machine's loopback, to which the local engine pushes images for the cluster.

The engine knows best how its layers are stored, and asks for each one whether it is needed. So a
registry is the way to get only new layers from it, whichever image store it has. This one keeps
each layer in a temporary file until the cluster has it.

The server demands a password that only the engine is given: other local users must not be able to
push with the rights of this one.
"""

import base64
import hashlib
import hmac
import json
import re
import secrets
import socket
import tempfile
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import BinaryIO, Final, Protocol, Self
from urllib.parse import SplitResult, parse_qs, urlsplit

from stack.errors import EngineError, StackError, Unavailable

HOST: Final = "127.0.0.1"
PORT: Final = 2373
"""The preferred port: engines remember by registry which layers they have pushed."""

_USER: Final = "stack"
_TLS_HANDSHAKE: Final = b"\x16"
_CHUNK_BYTES: Final = 1024 * 1024
_MAX_MANIFEST_BYTES: Final = 4 * 1024 * 1024
_BLOB: Final = re.compile(r"/v2/(.+)/blobs/(sha256:[0-9a-f]{64})")
_UPLOADS: Final = re.compile(r"/v2/(.+)/blobs/uploads/([0-9a-f]*)")
_MANIFEST: Final = re.compile(r"/v2/(.+)/manifests/([^/]+)")


class Target(Protocol):
    """Where the blobs go."""

    def size_of(self, digest: str) -> int | None:
        """Return the size of a blob that is there, None if it is not."""

    def send(self, digest: str, size: int, content: BinaryIO) -> None:
        """Send a blob.

        Raises:
            StackError: it cannot be sent.
        """


class PushRegistry(ThreadingHTTPServer):
    """The registry; it answers requests within its context."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self.error: StackError | None = None  # why a blob could not be sent
        self.manifests: dict[str, bytes] = {}  # by "name:tag"
        self.was_reached = False  # by anybody
        self._password = secrets.token_urlsafe(32)
        self._directory = tempfile.TemporaryDirectory(prefix="stack-push-")
        login = base64.b64encode(f"{_USER}:{self._password}".encode()).decode()
        self._authorization = f"Basic {login}".encode()
        try:
            super().__init__((HOST, PORT), _Handler)
        except OSError:  # another push is running
            super().__init__((HOST, 0), _Handler)

    @property
    def address(self) -> str:
        """The registry's host:port."""
        return f"{HOST}:{self.server_port}"

    @property
    def login(self) -> str:
        """The credentials for the engine, as in ``X-Registry-Auth``."""
        login = {"username": _USER, "password": self._password, "serveraddress": self.address}
        return base64.urlsafe_b64encode(json.dumps(login).encode()).decode()

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
        self._directory.cleanup()

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore engines that hang up."""

    def accepts(self, authorization: str) -> bool:
        """Whether a request has the password."""
        return hmac.compare_digest(authorization.encode(), self._authorization)

    def upload(self, number: str) -> Path:
        """Return the file of an upload."""
        return Path(self._directory.name) / number


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: PushRegistry

    def handle(self) -> None:
        """Handle a connection. Engines try TLS first, and need an HTTP response to fall back."""
        self.server.was_reached = True
        if self.connection.recv(1, socket.MSG_PEEK) == _TLS_HANDSHAKE:
            self.connection.recv(_CHUNK_BYTES)
            self.wfile.write(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
        else:
            super().handle()

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 (its name there)
        """Print nothing."""

    def parse_request(self) -> bool:
        """Refuse requests without the password."""
        if not super().parse_request():
            return False
        if self.server.accepts(self.headers.get("Authorization", "")):
            return True
        self._skip_body()
        self._respond(401, {"WWW-Authenticate": 'Basic realm="stack"'})
        return False

    def do_GET(self) -> None:
        """Answer the engine's first request, and return the progress of an upload."""
        if self._parts.path == "/v2/":
            self._respond(200, {})
        elif match := _UPLOADS.fullmatch(self._parts.path):
            self._accept_upload(match[1], match[2], 204)
        else:
            self._respond(404)

    def do_HEAD(self) -> None:
        """Say whether the cluster has a blob; manifests are always sent."""
        match = _BLOB.fullmatch(self._parts.path)
        try:
            size = self.server.target.size_of(match[2]) if match else None
        except StackError as error:
            self.server.error = error
            return self._respond(500)
        if match is None or size is None:
            return self._respond(404)
        return self._respond(200, {"Docker-Content-Digest": match[2]}, length=size)

    def do_POST(self) -> None:
        """Begin an upload."""
        self._skip_body()
        match = _UPLOADS.fullmatch(self._parts.path)
        if match is None:
            return self._respond(404)
        number = secrets.token_hex(16)
        self.server.upload(number).touch()
        return self._accept_upload(match[1], number, 202)

    def do_PATCH(self) -> None:
        """Take a part of an upload."""
        match = _UPLOADS.fullmatch(self._parts.path)
        if match is None or not match[2]:
            self._skip_body()
            return self._respond(404)
        self._append(match[2])
        return self._accept_upload(match[1], match[2], 202)

    def do_PUT(self) -> None:
        """End an upload, or take a manifest."""
        if match := _MANIFEST.fullmatch(self._parts.path):
            return self._take_manifest(match[1], match[2])
        match = _UPLOADS.fullmatch(self._parts.path)
        digest = parse_qs(self._parts.query).get("digest", [""])[0]
        if match is None or not match[2] or not digest:
            self._skip_body()
            return self._respond(404)
        self._append(match[2])
        path = self.server.upload(match[2])
        try:
            return self._send(digest, path)
        finally:
            path.unlink(missing_ok=True)

    @property
    def _parts(self) -> SplitResult:
        return urlsplit(self.path)

    def _take_manifest(self, name: str, reference: str) -> None:
        content = b"".join(self._body())[:_MAX_MANIFEST_BYTES]
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        path = self.server.upload(secrets.token_hex(16))
        path.write_bytes(content)
        self.server.manifests[f"{name}:{reference}"] = content
        self._send(digest, path)

    def _send(self, digest: str, path: Path) -> None:
        try:
            with path.open("rb") as content:
                self.server.target.send(digest, path.stat().st_size, content)
        except StackError as error:
            self.server.error = error
            is_refusal = isinstance(error, EngineError) and not isinstance(error, Unavailable)
            self._respond(403 if is_refusal else 500)  # engines try again after the latter
        else:
            place = f"/v2/blobs/{digest}"
            self._respond(201, {"Location": place, "Docker-Content-Digest": digest})

    def _append(self, number: str) -> None:
        with self.server.upload(number).open("ab") as file:
            file.writelines(self._body())

    def _accept_upload(self, name: str, number: str, status: int) -> None:
        size = self.server.upload(number).stat().st_size
        headers = {
            "Location": f"/v2/{name}/blobs/uploads/{number}",
            "Docker-Upload-UUID": number,
            "Range": f"0-{max(0, size - 1)}",
        }
        self._respond(status, headers)

    def _skip_body(self) -> None:
        for _ in self._body():
            pass

    def _body(self) -> Iterator[bytes]:
        if "chunked" in self.headers.get("Transfer-Encoding", "").lower():
            while size := int(self.rfile.readline().partition(b";")[0], 16):
                yield from self._read(size)
                self.rfile.readline()
            while self.rfile.readline().strip():
                pass
        else:
            yield from self._read(int(self.headers.get("Content-Length") or 0))

    def _read(self, size: int) -> Iterator[bytes]:
        while size:
            chunk = self.rfile.read(min(size, _CHUNK_BYTES))
            if not chunk:
                raise ConnectionError("the engine closed the connection")
            size -= len(chunk)
            yield chunk

    def _respond(
        self, status: int, headers: dict[str, str] | None = None, *, length: int = 0
    ) -> None:
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        if status != 204:
            self.send_header("Content-Length", str(length))
        self.end_headers()
