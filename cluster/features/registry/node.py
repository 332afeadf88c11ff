"""Serves the pull half of the registry API (OCI distribution) to the engine of this node.

Engines accept plain HTTP from registries in 127.0.0.0/8 by default;
`cluster.model.images.pull_registry` knows the exception. The server reads from the managers and
stores nothing.

Every local process can reach the port, and so can containers in the host's network, while images
may hold secrets. So the server demands a password, which only this process knows and gives to the
engine with each pull.
"""

import asyncio
import base64
import hmac
import re
import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from http import HTTPStatus
from typing import Final

import msgspec
from aiohttp import web

from cluster.api.transport.request_gate import closing_unauthenticated, gated, release_client
from cluster.errors import ClusterError, NotFound
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.manifest import read_manifest
from cluster.model.images.image_origin import tagged_name
from cluster.model.images.pull_registry import HOST, PORT
from cluster.runtime.log import log
from cluster.runtime.task_group import listen

_USER: Final = "stackd"
_PASSWORD_BYTES: Final = 32  # of randomness, far too many to guess
_KEPT_BYTES: Final = 1 << 20  # of manifests
_SHUTDOWN_S: Final = 1.0
_PATH: Final = re.compile(
    r"/v2/(?P<name>.+)/(?P<kind>manifests|blobs)/(?P<digest>sha256:[0-9a-f]{64})"
)
_NOT_IN_PATHS: Final = re.compile(r"[^a-z0-9._/-]+")


class PullRegistry:
    """The registry of one node, which is its `ClusterImages`; `serving` opens its port."""

    def __init__(self, source: BlobSource) -> None:
        self._source = source
        self._password = secrets.token_urlsafe(_PASSWORD_BYTES)
        self._address = ""  # host:port while it is open
        self._manifests: dict[str, bytes] = {}  # by digest
        login = base64.b64encode(f"{_USER}:{self._password}".encode()).decode()
        self._authorization = f"Basic {login}".encode()

    @property
    def login(self) -> str:
        login = {"username": _USER, "password": self._password, "serveraddress": self._address}
        return base64.urlsafe_b64encode(msgspec.json.encode(login)).decode()

    def name_of(self, image: str) -> str:
        digest = image.partition("@")[2]
        if not digest or not self._address:
            return ""
        repository, _, tag = tagged_name(image).rpartition(":")
        path = _NOT_IN_PATHS.sub("-", repository.lower()).strip("-")
        return f"{self._address}/{path}:{tag}@{digest}"

    async def has(self, image: str) -> bool:
        """Whether an image was pushed; managers check its layers only when a push names it."""
        digest = image.partition("@")[2]
        source = msgspec.structs.replace(self._source, only_images=True)
        try:
            self._keep_manifest(digest, await source.manifest(digest))
        except NotFound:
            return False
        return True

    async def _manifest_of(self, digest: str) -> bytes:
        """Return a manifest; the engine requests it twice after `has`."""
        if digest not in self._manifests:
            self._keep_manifest(digest, await self._source.manifest(digest))
        return self._manifests[digest]

    def _keep_manifest(self, digest: str, content: bytes) -> None:
        read_manifest(content)
        if sum(map(len, self._manifests.values())) > _KEPT_BYTES:
            self._manifests.clear()
        self._manifests[digest] = content

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Serve as long as the context is open."""
        server = web.Server(closing_unauthenticated(self._handle), access_log=None)
        listener = _listen()
        loop = asyncio.get_running_loop()
        listening = await listen(loop.create_server, gated(server), sock=listener)
        self._address = f"{HOST}:{listener.getsockname()[1]}"
        try:
            yield
        finally:
            self._address = ""
            listening.close()
            await server.shutdown(_SHUTDOWN_S)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        sent = request.headers.get("Authorization", "").encode(errors="surrogateescape")
        if not hmac.compare_digest(sent, self._authorization):
            challenge = {"WWW-Authenticate": 'Basic realm="stackd"'}
            return _error(
                HTTPStatus.UNAUTHORIZED,
                "UNAUTHORIZED",
                "only the engine of this node may pull",
                challenge,
            )
        release_client(request)
        if request.method not in {"GET", "HEAD"}:
            return _error(
                HTTPStatus.METHOD_NOT_ALLOWED, "UNSUPPORTED", "push with `stack image push`"
            )
        if request.path == "/v2/":
            return web.json_response({})
        match = _PATH.fullmatch(request.path)
        if match is None:
            return _error(HTTPStatus.NOT_FOUND, "NAME_UNKNOWN", "images are known by digest only")
        try:
            if match["kind"] == "manifests":
                content = await self._manifest_of(match["digest"])
                kind = read_manifest(content).media_type
                headers = {"Content-Type": kind, "Docker-Content-Digest": match["digest"]}
                return web.Response(body=content, headers=headers)
            return await self._blob(request, match["digest"])
        except NotFound as error:
            return _error(HTTPStatus.NOT_FOUND, "BLOB_UNKNOWN", str(error))
        except ClusterError as error:
            log.warning("cannot serve an image to the engine", error=str(error))
            return _error(HTTPStatus.SERVICE_UNAVAILABLE, "UNAVAILABLE", str(error))

    async def _blob(self, request: web.BaseRequest, digest: str) -> web.StreamResponse:
        """Stream a blob; an engine that lost the connection continues with ``Range``.

        So the connection is cut if the managers go away in the middle of a blob.
        """
        start = re.fullmatch(r"bytes=(\d+)-", request.headers.get("Range", ""))
        offset = int(start[1]) if start else 0
        response = web.StreamResponse(status=HTTPStatus.PARTIAL_CONTENT if start else HTTPStatus.OK)
        try:
            async with aclosing(self._source.chunks(digest, offset)) as chunks:
                async for chunk in chunks:
                    if not response.prepared:
                        response.content_length = max(0, chunk.size - offset)
                        response.headers["Content-Type"] = "application/octet-stream"
                        response.headers["Docker-Content-Digest"] = digest
                        if start:
                            place = f"bytes {offset}-{chunk.size - 1}/{chunk.size}"
                            response.headers["Content-Range"] = place
                        await response.prepare(request)
                        if request.method == "HEAD":
                            return response
                    await response.write(chunk.data)
            await response.write_eof()
        except ClusterError as error:
            if not response.prepared:
                raise
            log.warning("an image was cut off", error=str(error))
            if request.transport is not None:
                request.transport.abort()
        return response


def _listen() -> socket.socket:
    try:
        return socket.create_server((HOST, PORT))
    except OSError:
        log.info("the port for images is taken, using another one", port=PORT)
        return socket.create_server((HOST, 0))


def _error(
    status: int, code: str, message: str, headers: dict[str, str] | None = None
) -> web.Response:
    content = {"errors": [{"code": code, "message": message}]}
    return web.json_response(content, status=status, headers=headers)
