"""Saves the node's tasks, and the statuses last observed, to a file.

With it `worker` continues after a restart without a manager. The file may lag behind: what it
lacks is found again in the containers' labels and states, so that not every change needs a
write. Environment variables may contain secrets, so the file is encrypted and readable by its owner
only.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from pathlib import Path

import msgspec

from cluster.ca.file_key import FileKey
from cluster.errors import FatalStorageError
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.rpc.messages import ManagerAddress, TaskStatusUpdate
from cluster.runtime.log import log
from cluster.system.durable_files import replace_file

FORMAT = 1
FILE_NAME = "agent.sealed"
SETTLE_S = 0.05  # changes within this time share one write
RETRY_S = 1.0  # pause after a failed write


class SavedState(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The file's contents."""

    format: int = FORMAT
    tasks: tuple[Task, ...] = ()
    statuses: tuple[TaskStatusUpdate, ...] = ()
    managers: tuple[ManagerAddress, ...] = ()
    leaving: tuple[Task, ...] = ()  # no longer assigned, and being stopped


class LocalState:
    """The file, read once at the start and written behind the changes."""

    def __init__(self, directory: Path, sealer: FileKey) -> None:
        """Use the file in `directory`, which must exist and belong to this process alone."""
        self._path = directory / FILE_NAME
        self._sealer = sealer
        self._current: Callable[[], SavedState] | None = None
        self._failure: str | None = None
        self._dirty = asyncio.Event()
        self._encoded = 0  # number of the newest state that was encoded
        self._written = 0  # number of the state in the file
        self._writing = threading.Lock()

    def load(self) -> SavedState:
        """Read the saved state; a damaged file is renamed and counts as empty.

        Raises:
            FatalStorageError: the file cannot be read, or was written by a newer version.
        """
        try:
            data = self._path.read_bytes()
        except FileNotFoundError:
            return SavedState()
        except OSError as error:
            raise FatalStorageError(f"{self._path}: cannot read it: {error.strerror}") from error
        try:
            saved = msgspec.json.decode(self._sealer.unseal(data) or b"", type=SavedState)
        except msgspec.DecodeError:
            aside = self._path.with_suffix(".broken")
            self._path.replace(aside)
            log.exception(
                "local state is damaged, waiting for the manager instead", kept_as=str(aside)
            )
            return SavedState()
        if saved.format > FORMAT:
            raise FatalStorageError(
                f"{self._path}: format {saved.format} was written by a newer version; this one "
                f"reads up to {FORMAT}: install the newer version again, or remove the file"
            )
        return saved

    def changed(self, current: Callable[[], SavedState]) -> None:
        """Save the state soon; `current` returns it once the changes have settled."""
        self._current = current
        self._dirty.set()

    async def run(self) -> None:
        """Save changes until cancelled, and then what is left."""
        try:
            while True:
                await self._dirty.wait()
                await asyncio.sleep(SETTLE_S)
                await self._write_once()
        finally:
            is_writing = self._written < self._encoded  # in a thread that nobody waits for
            if self._dirty.is_set() or is_writing:
                with contextlib.suppress(OSError):
                    self._write(*self._encode_current())

    async def _write_once(self) -> None:
        self._dirty.clear()
        try:
            await asyncio.to_thread(self._write, *self._encode_current())
        except OSError as error:
            if error.strerror != self._failure:  # once, as the log may be on that disk
                path = str(self._path)
                self._failure = error.strerror
                log.error("cannot write the local state", path=path, error=self._failure)  # noqa: TRY400  # a full disk needs no traceback
            self._dirty.set()
            await asyncio.sleep(RETRY_S)
        else:
            self._failure = None

    def _encode_current(self) -> tuple[int, bytes]:
        """Return the number of the current state, and the state encrypted."""
        assert self._current is not None
        self._encoded += 1
        return self._encoded, self._sealer.seal(msgspec.json.encode(self._current()))

    def _write(self, number: int, data: bytes) -> None:
        """Write a state unless a newer one is written: threads outlive cancelled tasks."""
        with self._writing:
            if number > self._written:
                replace_file(self._path, [data])
                self._written = number
