"""Runs a registry on this machine's loopback interface, which forwards pushes to the cluster.

The local engine knows best how its layers are stored, and it asks a registry about each one before
it sends it. A registry is therefore the way to get only the new layers, whichever image store the
engine has. This one keeps each layer in a temporary file until the cluster has it.

The registry demands a password that only the engine is given, so that other local users cannot push
with the rights of the user who runs the command.
"""

import base64
import hashlib
import hmac
import json
import re
import secrets
import tempfile
import threading
from collections.abc import Iterable
from http import HTTPStatus
from pathlib import Path
from typing import BinaryIO, Final, Protocol, Self
from urllib.parse import parse_qs, urlsplit

from stack.engine.http_server import HttpHandler, HttpServer
from stack.errors import EngineError, StackError, Unavailable

HOST: Final = "127.0.0.1"
PORT: Final = 2373
"""The preferred port: engines remember by registry which layers they have pushed."""

_USER: Final = "stack"
_PASSWORD_BYTES: Final = 32
_UPLOAD_ID_BYTES: Final = 16
_MAX_MANIFEST_BYTES: Final = 4 * 1024 * 1024
_END_POLL_S: Final = 0.01
"""A push waits so long for the server's end; the library's default is half a second."""

_ROUTE: Final = re.compile(r"/v2/(.+)/(blobs/uploads|blobs|manifests)/([\w.:-]*)")


class Target(Protocol):
    """Where the blobs go."""

    def size_of(self, digest: str) -> int | None:
        """Return the size of a blob that is there, None if it is not."""

    def send(self, digest: str, size: int, content: BinaryIO) -> None:
        """Send a blob.

        Raises:
            StackError: it cannot be sent.
        """


class PushRegistry(HttpServer):
    """The registry; it answers requests within its context."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self.error: StackError | None = None  # why a blob could not be sent
        self.manifests: dict[str, bytes] = {}  # by "name:tag"
        self.was_reached = False  # whether the engine has logged in
        self._password = secrets.token_urlsafe(_PASSWORD_BYTES)
        self.directory = tempfile.TemporaryDirectory(prefix="stack-push-")
        login = base64.b64encode(f"{_USER}:{self._password}".encode()).decode()
        self.authorization = f"Basic {login}".encode()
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
        threading.Thread(target=self.serve_forever, args=(_END_POLL_S,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
        self.directory.cleanup()


def digest_of(manifest: bytes) -> str:
    """Return the digest by which registries know a manifest."""
    return f"sha256:{hashlib.sha256(manifest).hexdigest()}"


class _Handler(HttpHandler):
    server: PushRegistry

    def answer(self) -> None:
        """Respond to a request of the push half of the registry API.

        Engines try TLS first. That is answered as invalid HTTP, which makes them fall back.
        """
        url = urlsplit(self.target)
        route = _ROUTE.fullmatch(url.path)
        name, kind, reference = route.groups() if route else ("", "", "")
        sent = self.headers.get("authorization", "").encode()
        is_authorized = hmac.compare_digest(sent, self.server.authorization)
        if is_authorized:
            self.server.was_reached = True
        uses_body = is_authorized and route and self.method in {"PATCH", "PUT"}
        if not uses_body:
            for _ in self.body():  # it is read, so that the connection can take another request
                pass
        match self.method, kind:
            case _ if not is_authorized:
                self._respond(HTTPStatus.UNAUTHORIZED, {"WWW-Authenticate": 'Basic realm="stack"'})
            case "HEAD", "blobs":
                self._show_blob(reference)
            case "POST", "blobs/uploads":
                self._upload(name, secrets.token_hex(_UPLOAD_ID_BYTES), ())
            case "GET" | "PATCH" | "PUT", "blobs/uploads" if reference.isalnum():
                digest = parse_qs(url.query).get("digest", [""])[0]
                self._upload(name, reference, self.body(), digest)
            case "PUT", "manifests":
                content = b"".join(self.body())[:_MAX_MANIFEST_BYTES]
                self.server.manifests[f"{name}:{reference}"] = content
                self._upload(
                    name, secrets.token_hex(_UPLOAD_ID_BYTES), [content], digest_of(content)
                )
            case _:  # also for manifests, which are always sent
                self._respond(HTTPStatus.OK if url.path == "/v2/" else HTTPStatus.NOT_FOUND)

    def _show_blob(self, digest: str) -> None:
        try:
            size = self.server.target.size_of(digest)
        except StackError as error:
            self.server.error = error
            return self._respond(HTTPStatus.INTERNAL_SERVER_ERROR)
        if size is None:
            return self._respond(HTTPStatus.NOT_FOUND)
        return self._respond(HTTPStatus.OK, {"Docker-Content-Digest": digest}, length=size)

    def _upload(self, name: str, upload_id: str, chunks: Iterable[bytes], digest: str = "") -> None:
        """Add to an upload, and respond with its progress; a `digest` ends it."""
        path = Path(self.server.directory.name, upload_id)
        with path.open("ab") as file:
            file.writelines(chunks)
        if digest:
            self._send(digest, path)
            return path.unlink(missing_ok=True)
        headers = {
            "Location": f"/v2/{name}/blobs/uploads/{upload_id}",
            "Docker-Upload-UUID": upload_id,
            "Range": f"0-{max(0, path.stat().st_size - 1)}",
        }
        status = HTTPStatus.NO_CONTENT if self.method == "GET" else HTTPStatus.ACCEPTED
        return self._respond(status, headers)

    def _send(self, digest: str, path: Path) -> None:
        try:
            with path.open("rb") as content:
                self.server.target.send(digest, path.stat().st_size, content)
        except StackError as error:
            self.server.error = error
            is_refusal = isinstance(error, EngineError) and not isinstance(error, Unavailable)
            # Engines give up after 403, and try again after 500.
            self._respond(HTTPStatus.FORBIDDEN if is_refusal else HTTPStatus.INTERNAL_SERVER_ERROR)
        else:
            place = f"/v2/blobs/{digest}"
            self._respond(HTTPStatus.CREATED, {"Location": place, "Docker-Content-Digest": digest})

    def _respond(
        self, status: HTTPStatus, headers: dict[str, str] | None = None, *, length: int = 0
    ) -> None:
        sized = {} if status == HTTPStatus.NO_CONTENT else {"Content-Length": str(length)}
        self.respond(status, {**(headers or {}), **sized})
