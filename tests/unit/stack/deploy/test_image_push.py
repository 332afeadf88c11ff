"""The local registry to which an engine pushes, and the upload to the cluster."""

import io
import socket
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qsl

import pytest

from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint, find_address
from stack.engine.local_engine import LocalEngine
from stack.errors import EngineError, EngineUnreachable, StackError
from stack.features.registry.blob_sender import CHUNK_BYTES, BlobSender
from stack.features.registry.push import push_images
from stack.features.registry.relay import PushRegistry
from tests.unit.stack.deploy.sent_images import Engine, Sent, digest_of, own_cache

__all__ = ["own_cache"]


@pytest.fixture
def target() -> Sent:
    return Sent()


@pytest.fixture
def registry(target: Sent) -> Iterator[PushRegistry]:
    with PushRegistry(target) as opened:
        yield opened


def test_a_layer_can_be_pushed_in_chunks_or_at_once(registry: PushRegistry, target: Sent) -> None:
    """As the graph drivers' engines do it, and as containerd does."""
    engine = Engine(registry)
    assert engine("GET", "/v2/")[0] == 200
    layer, digest = b"layer" * 1000, digest_of(b"layer" * 1000)
    assert engine("HEAD", f"/v2/shop-web/blobs/{digest}")[0] == 404
    status, headers = engine("POST", "/v2/shop-web/blobs/uploads/")
    assert status == 202
    status, headers = engine("PATCH", headers["Location"], iter([layer[:10], layer[10:]]))
    assert (status, headers["Range"]) == (202, f"0-{len(layer) - 1}")
    assert engine("PUT", f"{headers['Location']}?digest={digest}")[0] == 201
    assert engine("HEAD", f"/v2/shop-web/blobs/{digest}")[0] == 200

    _, headers = engine("POST", "/v2/shop-web/blobs/uploads/")
    config = b"{}"
    assert engine("PUT", f"{headers['Location']}?digest={digest_of(config)}", config)[0] == 201
    status, headers = engine("PUT", "/v2/shop-web/manifests/latest", b"manifest")
    assert (status, headers["Docker-Content-Digest"]) == (201, digest_of(b"manifest"))
    assert registry.manifests == {"shop-web:latest": b"manifest"}
    assert set(target.blobs.values()) == {layer, config, b"manifest"}


def test_an_engine_that_tries_tls_gets_an_http_response(registry: PushRegistry) -> None:
    """Engines with containerd's store fall back to plain HTTP only then."""
    host, _, port = registry.address.partition(":")
    with socket.create_connection((host, int(port)), timeout=60) as connection:
        connection.sendall(b"\x16\x03\x01\x02\x00 a message without a line's end")
        assert connection.recv(100).startswith(b"HTTP/1.1 400 ")


def test_other_users_of_the_machine_cannot_push(registry: PushRegistry, target: Sent) -> None:
    engine = Engine(registry, with_login=False)
    for method, path in (
        ("GET", "/v2/"),
        ("POST", "/v2/a/blobs/uploads/"),
        ("PUT", "/v2/a/manifests/latest"),
        ("HEAD", f"/v2/a/blobs/{digest_of(b'')}"),
    ):
        status, headers = engine(method, path, b"{}" if method in {"PUT", "POST"} else None)
        assert (status, headers["WWW-Authenticate"]) == (401, 'Basic realm="stack"')
    assert target.blobs == {}


@pytest.mark.parametrize(
    ("error", "status"), [(EngineError(400, "no space"), 403), (EngineUnreachable("away"), 500)]
)
def test_the_error_of_the_cluster_is_kept(
    registry: PushRegistry, target: Sent, error: StackError, status: int
) -> None:
    """An engine tries again after 500 only."""
    target.refusal = error
    assert Engine(registry)("PUT", "/v2/a/manifests/latest", b"{}")[0] == status
    assert registry.error is target.refusal


class Cluster(EngineClient):
    """A client whose connection breaks once, after the server has taken the chunk."""

    def __init__(self, received: int = 0) -> None:
        super().__init__(find_address("unix:///unused", {}))
        self.content = b"x" * received
        self.offsets: list[int] = []
        self.breaks = True

    def another(self) -> Cluster:
        return self

    def _attempt(self, request: Any) -> Any:
        path, _, text = request.target.partition("?")
        query = dict(parse_qsl(text))
        assert query["push"]
        if request.method == "POST":
            self.offsets.append(int(query["offset"]))
            if self.offsets[-1] == len(self.content):
                self.content += request.payload
            if self.breaks:
                self.breaks = False
                raise EngineUnreachable("broken")
        return {"Received": len(self.content), "Complete": path.endswith(digest_of(self.content))}


def test_an_upload_continues_after_a_lost_connection() -> None:
    content = b"x" * (CHUNK_BYTES + 10)
    cluster, lines = Cluster(received=5), []
    sender = BlobSender(cluster, lines.append)
    sender.send(digest_of(content), len(content), io.BytesIO(content))
    assert cluster.content == content
    assert cluster.offsets == [5, 5, CHUNK_BYTES + 5]  # the second continues at the returned offset
    assert lines == [f"{digest_of(content)[7:19]}: continuing at 5 B"]
    sender.send(digest_of(content), len(content), io.BytesIO(content))
    assert len(cluster.offsets) == 3


def test_no_layer_is_sent_after_a_refusal() -> None:
    """The server has removed the others, so the push cannot end."""

    class Full(Cluster):
        refusals = 0

        def push_blob(self, *_: Any) -> Any:
            self.refusals += 1
            raise EngineError(400, "no space")

    cluster = Full()
    sender = BlobSender(cluster, print)  # type: ignore[arg-type]
    for layer in (b"large", b"small"):
        with pytest.raises(EngineError, match="no space"):
            sender.send(digest_of(layer), len(layer), io.BytesIO(layer))
    assert cluster.refusals == 1


@pytest.mark.parametrize("failure", [{"error": "gone"}, {"errorDetail": {"message": "gone"}}])
def test_the_reason_of_a_failed_push_is_read_in_both_forms(failure: dict[str, Any]) -> None:
    """No engine leaves ``error`` out yet; API 1.48 announces it."""

    class Failing(LocalEngine):
        def request(self, *_: Any, **__: Any) -> Any:
            return {}

        def push(self, repository: str, _tag: str, login: str) -> Iterator[dict[str, Any]]:
            Engine(SimpleNamespace(address=repository.partition("/")[0], login=login))(
                "GET", "/v2/"
            )
            yield from ({"status": "Preparing"}, failure)

    engine = Failing(Endpoint("unix", "/nowhere"))
    with pytest.raises(StackError, match="cannot push web: gone"):
        push_images(engine, Cluster(), ["web"], print)  # type: ignore[arg-type]
