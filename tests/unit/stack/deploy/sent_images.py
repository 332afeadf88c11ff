"""Records what a push sends to the cluster."""

import hashlib
from typing import BinaryIO

from stack.errors import StackError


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
