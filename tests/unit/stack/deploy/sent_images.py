"""Pushes as an engine does, and records what a push sends to the cluster."""

import base64
import hashlib
import http.client
import json
from contextlib import closing
from pathlib import Path
from typing import Any, BinaryIO

import pytest

from stack.errors import StackError
from stack.features.registry.relay import PushRegistry


@pytest.fixture(autouse=True)
def own_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a test begin without a memory of layers."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


class Sent:
    """A target that remembers blobs."""

    def __init__(self) -> None:
        self.blobs: dict[str, bytes] = {}
        self.refusal: StackError | None = None

    def size_of(self, digest: str) -> int | None:
        return len(self.blobs[digest]) if digest in self.blobs else None

    def send(self, digest: str, size: int, content: BinaryIO) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.blobs[digest] = content.read()
        assert len(self.blobs[digest]) == size


class Engine:
    """The requests of an engine that pushes."""

    def __init__(self, registry: PushRegistry, *, with_login: bool = True) -> None:
        login = json.loads(base64.urlsafe_b64decode(registry.login))
        pair = base64.b64encode(f"{login['username']}:{login['password']}".encode()).decode()
        self._headers = {"Authorization": f"Basic {pair}"} if with_login else {}
        self._address = registry.address

    def __call__(
        self, method: str, path: str, body: Any = None
    ) -> tuple[int, http.client.HTTPMessage]:
        with closing(http.client.HTTPConnection(self._address, timeout=60)) as connection:
            connection.request(method, path, body, self._headers)
            response = connection.getresponse()
            response.read()
            return response.status, response.headers
