"""Records what a push sends to the cluster."""

import hashlib
from pathlib import Path
from typing import BinaryIO

import pytest

from stack.errors import StackError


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
