"""Sends blobs to the managers of a cluster, and names the images that they make up.

A blob is sent in chunks, so that a push continues where it has stopped after a lost connection, or
when the command is run again. Requests that do not depend on each other share a round trip. `push`,
`store` and `packs` provide the blobs.
"""

import os
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from io import BytesIO
from queue import LifoQueue
from typing import BinaryIO, Final, NamedTuple

from stack.console.output.tables import short_id
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.wording import format_size
from stack.errors import EngineError, Unavailable

CHUNK_BYTES: Final = 4 * 1024 * 1024
CONNECTIONS: Final = 3
"""Large layers that are sent at a time; each connection over SSH is a process."""

COPY_FOR_S: Final = 600.0
"""How long a push waits until a majority of the managers has copied an image."""

_PUSH_ID_BYTES: Final = 8
_MAX_UNASKED_BYTES: Final = 256 * 1024
"""Sending so much takes about as long as asking whether it is needed: 100 ms at 20 Mbit/s."""


class ImageName(NamedTuple):
    """A name to give to an image; the members are the arguments of `name_image`."""

    image: str
    digest: str
    shown: str = ""
    stack: str = ""
    inputs: str = ""


class BlobSender:
    """Sends the blobs of one push to the cluster; may be used from several threads.

    It asks once about each blob, as the server keeps what it has shown to a push that still runs.
    """

    def __init__(self, client: EngineClient, notify: Callable[[str], None]) -> None:
        client.is_patient = True  # an upload goes on where a restart has interrupted it
        self._notify = notify
        self._id = os.urandom(_PUSH_ID_BYTES).hex()  # the server tells pushes apart by it
        self._client = client
        self._others = [client.another() for _ in range(CONNECTIONS - 1)]
        self._idle: LifoQueue[EngineClient] = LifoQueue()
        for one in (*self._others, client):  # the open connection is lent first
            self._idle.put(one)
        self._states: dict[str, Json] = {}  # the server's last word on each blob
        self._refusal: EngineError | None = None  # after one, the server has removed what was sent
        self._sent: Counter[str] = Counter()  # bytes by digest

    @property
    def sent_bytes(self) -> int:
        """How much has been sent of all blobs."""
        return self._sent.total()

    def sent_bytes_of(self, digests: Iterable[str]) -> int:
        """Return how much has been sent of some blobs."""
        return sum(self._sent[digest] for digest in digests)

    def close(self) -> None:
        """Close all connections except the command's own."""
        for client in self._others:
            client.close()

    def lacking(self, digests: Collection[str]) -> list[str]:
        """Return the blobs that the cluster lacks, wholly or in part; it takes one round trip."""
        ask = partial(self._client.pushed_blob, push=self._id)
        unknown = [digest for digest in digests if digest not in self._states]
        with self._client.reading_ahead(*(partial(ask, digest) for digest in unknown)):
            self._states.update({digest: ask(digest) for digest in unknown})
        return [digest for digest in digests if not self._states[digest]["Complete"]]

    def assume_lacking(self, digests: Iterable[str]) -> None:
        """Have blobs sent without asking about them; the server ignores those that it has."""
        for digest in digests:
            self._states.setdefault(digest, {"Received": 0, "Complete": False})

    def has_asked(self, digest: str) -> bool:
        """Whether `size_of` needs no request for a blob."""
        return digest in self._states

    def size_of(self, digest: str) -> int | None:
        """Return the size of a blob that the cluster has, None if it is missing or partial."""
        state = self._state(self._client, digest)
        return state["Received"] if state["Complete"] else None

    def reserve(self, digest: str, size: int) -> None:
        """Let the server refuse a blob that does not fit, before it is downloaded."""
        self._client.push_blob(digest, 0, size, b"", self._id)

    def send(self, digest: str, size: int, content: BinaryIO) -> None:
        """Send what the cluster lacks of a blob.

        Raises:
            StackError: the server refuses it, or cannot be reached for a minute.
        """
        with self._client_for(size) as client:
            state = self._state(client, digest)
            if state["Received"] and not state["Complete"]:
                received = format_size(state["Received"])
                self._notify(f"{short_digest(digest)}: continuing at {received}")
            while not state["Complete"]:
                offset = state["Received"]
                content.seek(offset)
                state = self._write(client, digest, offset, size, content.read(CHUNK_BYTES))

    def finish(self, blobs: Mapping[str, bytes], names: Sequence[ImageName]) -> list[Json]:
        """Send the last blobs, each of at most `CHUNK_BYTES`, and name images, in one round trip.

        Returns what `name_image` does for each name, and raises as `send` does.
        """
        unknown = {digest: one for digest, one in blobs.items() if digest not in self._states}
        if sum(map(len, unknown.values())) > _MAX_UNASKED_BYTES:
            self.lacking(unknown)
        writes = []
        for digest, content in blobs.items():
            state = self._states.get(digest, {"Received": 0, "Complete": False})
            if not state["Complete"]:
                offset = state["Received"]
                size = len(content)
                writes.append(
                    partial(self._write, self._client, digest, offset, size, content[offset:])
                )
        namings = [
            partial(
                name_image,
                self._client,
                name.image,
                name.digest,
                self._notify,
                name.shown,
                stack=name.stack,
                inputs=name.inputs,
            )
            for name in names
        ]
        with self._client.reading_ahead(*writes, *namings):
            states = [write() for write in writes]
            if all(state["Complete"] for state in states):
                return [naming() for naming in namings]
        for digest, content in blobs.items():  # an earlier push has left a part of one
            self.send(digest, len(content), BytesIO(content))
        return [naming() for naming in namings]

    def _state(self, client: EngineClient, digest: str) -> Json:
        if digest not in self._states:
            self._states[digest] = client.pushed_blob(digest, push=self._id)
        return self._states[digest]

    def _write(
        self, client: EngineClient, digest: str, offset: int, size: int, chunk: bytes
    ) -> Json:
        """Send a chunk of a blob, and return the blob's new state."""
        if self._refusal is not None:
            raise self._refusal
        try:
            state = client.push_blob(digest, offset, size, chunk, self._id)
        except EngineError as error:
            if not isinstance(error, Unavailable):
                self._refusal = error
            raise
        self._states[digest] = state
        self._sent[digest] += max(0, state["Received"] - offset)
        return state

    @contextmanager
    def _client_for(self, size: int) -> Iterator[EngineClient]:
        """Lend the command's connection, or for a large blob another one while that is in use."""
        if size <= CHUNK_BYTES:
            yield self._client
            return
        client = self._idle.get()
        try:
            yield client
        finally:
            self._idle.put(client)


def name_image(
    client: EngineClient,
    image: str,
    digest: str,
    notify: Callable[[str], None],
    shown: str = "",
    *,
    stack: str = "",
    inputs: str = "",
) -> Json:
    """Name the image, and wait until a majority of the managers has it.

    Warnings call it `shown`, if that is given. `stack` is as for `push_images`, and `inputs` is the
    digest of what the image was built from.
    """
    shown = shown or image
    deadline_s = time.monotonic() + COPY_FOR_S
    while True:
        found = client.push_image(image, digest, stack, inputs)
        if found["Copies"] * 2 > found["Managers"]:
            for warning in found.get("Warnings") or ():
                notify(f"warning: {shown}: {warning}")
            return found
        if not found["Pending"] or time.monotonic() > deadline_s:
            notify(
                f"warning: {shown}: only {found['Copies']} of {found['Managers']} managers have it "
                "so far; the others copy it once they are reachable"
            )
            return found


def short_digest(digest: str) -> str:
    """Return the beginning of a digest without its algorithm, as Docker's client shows it."""
    return short_id(digest.removeprefix("sha256:"))
