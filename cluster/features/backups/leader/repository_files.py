"""Opens the files of a repository for `relay`: in a directory, over sftp or in `s3`."""

import contextlib
import re
import secrets
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final, Protocol

import aiohttp

from cluster.features.backups.leader.s3 import Bucket
from cluster.features.backups.node.restic import Restic, messages_in
from cluster.features.volumes.node.child_process import ChildProcess
from cluster.features.volumes.node.confinement import DIRECTORY, closed_directory, path_of
from cluster.features.volumes.node.files import in_thread
from cluster.model.volumes.offsite import Destination
from cluster.system.durable_files import TEMPORARY_SUFFIX, replace_file

_SFTP: Final = re.compile(r"sftp:(?://(?P<authority>[^/]+)/|(?P<login>.+):)(?P<path>.+)")
"""restic's two forms: sftp://USER@HOST:PORT/PATH and sftp:USER@HOST:PATH."""

_LISTING_COLUMNS: Final = 9  # of `ls -ln`
_SIZE_COLUMN: Final = 4
_UPLOAD_TAG_BYTES: Final = 8  # make the name of a temporary file unique


class RepositoryFiles(Protocol):
    """The files below the top of a repository; all methods raise `OSError`."""

    async def sizes(self, directory: str) -> dict[str, int]:
        """Return the sizes of the files in a directory by name, none if it is missing."""

    async def read(self, path: str) -> bytes:
        """Return a file."""

    async def write(self, path: str, data: bytes) -> None:
        """Store a file; a failure never leaves a part of it under that name."""


@contextlib.asynccontextmanager
async def open_files(repository: Destination, scratch: Path) -> AsyncIterator[RepositoryFiles]:
    """Connect to the destination; `scratch` is a directory for temporary files."""
    if repository.url.startswith("s3:"):
        async with aiohttp.ClientSession() as session:
            bucket = Bucket(repository, session)
            await bucket.find_region()
            yield bucket
    elif found := _SFTP.fullmatch(repository.url + repository.below):
        server = f"sftp://{found['authority']}" if found["authority"] else found["login"]
        command = ("sftp", "-b", "-", server)
        started = Restic(repository, scratch).start(command, scratch, is_writable=True)
        async with started as (process, errors):
            yield _Sftp(process, errors, Path(found["path"]), scratch / "file")
    else:
        yield _Directory(repository)


@dataclass
class _Directory:
    """Works in threads that open the directory themselves, as they may outlive the run."""

    repository: Destination

    async def sizes(self, directory: str) -> dict[str, int]:
        def sizes_in(opened: Path) -> dict[str, int]:
            return {file.name: file.stat().st_size for file in opened.glob("*")}

        return await self._at(directory, sizes_in)

    async def read(self, path: str) -> bytes:
        return await self._at(path, Path.read_bytes)

    async def write(self, path: str, data: bytes) -> None:
        def create(file: Path) -> None:
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            try:
                if not file.exists():
                    replace_file(file, [data])
            finally:
                file.with_suffix(TEMPORARY_SUFFIX).unlink(missing_ok=True)

        await self._at(path, create)

    async def _at[T](self, path: str, work: Callable[[Path], T]) -> T:
        """Call `work` in a thread, with the place of `path` below the opened repository."""

        def confined() -> T:
            with closed_directory(Path(self.repository.url)) as top:
                return work(Path(path_of(top) + self.repository.below, path))

        return await in_thread(confined)


@dataclass
class _Sftp:
    """Drives OpenSSH's ``sftp``, which ends when a command without a leading "-" fails."""

    process: ChildProcess
    errors: IO[bytes]
    top: Path
    file: Path  # all data passes through it; the confined process sees it as `DIRECTORY`/file

    async def sizes(self, directory: str) -> dict[str, int]:
        sizes = {}
        for line in await self._run(f"-ls -ln -- {self.top / directory}"):
            columns = line.split()
            if len(columns) == _LISTING_COLUMNS:
                sizes[Path(columns[-1]).name] = int(columns[_SIZE_COLUMN])
        return sizes

    async def read(self, path: str) -> bytes:
        await self._run(f"get -- {self.top / path} {DIRECTORY}/file")
        return await in_thread(self.file.read_bytes)

    async def write(self, path: str, data: bytes) -> None:
        await in_thread(self.file.write_bytes, data)
        temporary = self.top / f"upload-{secrets.token_hex(_UPLOAD_TAG_BYTES)}"
        directories = reversed(Path(path).parents[:-1])  # from the top down, without "."
        await self._run(
            f"-rm -- {self.top}/upload-*",  # of a run that has failed
            *(f"-mkdir -- {self.top / directory}" for directory in directories),
        )
        await self._run(
            f"put -f -- {DIRECTORY}/file {temporary}",
            f"rename -- {temporary} {self.top / path}",
        )

    async def _run(self, *commands: str) -> list[str]:
        """Run commands and return the lines of their output."""
        self.errors.seek(0)
        self.errors.truncate(0)
        # "@" turns the echo off, and the answer to `lpwd` shows that all commands have ended.
        script = "".join(f"@{command}\n" for command in (*commands, "lpwd"))
        await self.process.write(script.encode())
        output = bytearray()
        while not output.endswith(b"Local working directory: /\n"):
            if not (data := await self.process.read()):
                await self.process.wait()  # which raises if it was killed
                raise OSError(f"sftp has failed: {messages_in(self.errors)}")
            output += data
        return output.decode(errors="replace").splitlines()
