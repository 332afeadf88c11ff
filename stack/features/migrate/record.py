"""Keeps the state of a migration in a file on the server, from its first change until its end.

The file is written before each phase, so a later run knows what a killed run may have done. Only
the process that holds the project's lock writes it. Each project of a group has a file, and a phase
begins only when all of them have it.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, Literal

import msgspec

from stack.engine.payloads import Json
from stack.errors import StackError
from stack.features.migrate.containers import Container
from stack.features.migrate.plan import AnonymousVolume
from stack.features.migrate.stack_changes import Mounts
from stack.hosts.host import Host

RECORDS: Final = Path("/var/lib/stackyard-migrations")
RUNS: Final = Path("/run/stackyard-migrate")
"""Has the locks, and the output of the processes on the server."""

FORMAT: Final = 2
"""The newest format of a record. The user's machine and the server may have different releases."""

_PRIVATE: Final = 0o700


Phase = Literal[
    "preparing", "switching", "migrated", "returning", "returned", "starting", "finishing"
]
"""How far a migration has come.

| phase | the old containers | the stack |
|---|---|---|
| preparing | serve | has at most volumes |
| switching | are being stopped, or have stopped | may be deployed |
| migrated | have stopped | serves |
| returning | have stopped | is being removed, and gives the data back |
| returned | have stopped, and have all data | has at most volumes |
| starting | are being started | is gone |
| finishing | are being removed | serves |
"""

SERVED_BY_STACK: Final = ("migrated", "finishing")


class _Numbered(msgspec.Struct, frozen=True, kw_only=True):
    format: int = FORMAT


class Record(_Numbered, frozen=True, kw_only=True):
    """What is needed to return a project to Compose.

    Attributes:
        home: the directory that ``~`` stands for in the project's paths.
        needs: by service, the services that it depends on, each with its condition.
        networks: Compose's networks whose names the stack needs, as the engine has shown them.
        images: the digests of the images that were stored, by the full names of the services.
        mounts: what the migration's deployment mounts for writing.
        advice: the lines that are printed once the stack serves.
        partners: the other projects of its group.
        shared_networks: those of `networks` that become the cluster's, and belong to no stack.
        stage: it starts after the projects of its group with a lower number, and stops before them.
        is_only_proxy: it has nothing but a front proxy, so the built-in one may replace its stack.
    """

    project: str
    directory: str
    home: str
    phase: Phase
    containers: tuple[Container, ...]
    needs: Mapping[str, Mapping[str, str]]
    networks: tuple[Json, ...]
    anonymous: tuple[AnonymousVolume, ...]
    images: Mapping[str, str]
    mounts: Mounts = {}
    advice: tuple[str, ...] = ()
    partners: tuple[str, ...] = ()
    shared_networks: tuple[str, ...] = ()
    stage: int = 0
    is_only_proxy: bool = False

    @property
    def group(self) -> tuple[str, ...]:
        """The projects that switch together."""
        return tuple(sorted((self.project, *self.partners)))


def read_records(host: Host, projects: Iterable[str]) -> list[Record]:
    """Return the records that exist of some projects, in the order in which these start."""
    records = filter(None, (_read_record(host, project) for project in projects))
    return sorted(records, key=lambda record: record.stage)


def _read_record(host: Host, project: str) -> Record | None:
    """Return the record of a project on a server; None if no migration is under way."""
    path = _path_of(project)
    text = host.run('[ ! -e "$1" ] || cat "$1"', str(path))
    return decode_record(text, f"{path} on {host.name}") if text else None


def decode_record(text: str, place: str) -> Record:
    """Return the record in a file's text.

    Raises:
        StackError: it is damaged, or a later release has written it.
    """
    return decode_numbered(text, place, Record, FORMAT)


def decode_numbered[T](text: str, place: str, kind: type[T], newest_format: int) -> T:
    """Return what a file in `RECORDS` holds, with the errors of `decode_record`."""
    try:
        number = msgspec.json.decode(text, type=_Numbered).format
        if number > newest_format:
            raise StackError(f"{place} has format {number}: use the release that has written it")
        return msgspec.json.decode(text, type=kind)
    except msgspec.DecodeError as error:
        raise StackError(f"{place} cannot be read: {error}") from None


def recorded_projects(host: Host) -> list[str]:
    """Return the projects of a server whose migration has not ended."""
    names = host.run('[ ! -d "$1" ] || ls "$1"', str(RECORDS)).split()
    return [name.removesuffix(".json") for name in names if name.endswith(".json")]


def enter_phase(record: Record, phase: Phase) -> Record:
    """Store a record with a phase so that it survives a power failure, and return it."""
    record = msgspec.structs.replace(record, phase=phase)
    write_file(_path_of(record.project), msgspec.json.encode(record))
    return record


def remove_record(record: Record) -> None:
    """End a migration."""
    remove_file(_path_of(record.project))


def write_file(path: Path, content: bytes) -> None:
    """Replace a file in `RECORDS` so that it survives a power failure."""
    RECORDS.mkdir(mode=_PRIVATE, exist_ok=True)
    new = path.with_suffix(".new")
    with new.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)
    sync_directory(RECORDS)


def remove_file(path: Path) -> None:
    """Remove a file in `RECORDS` for good, and that directory with its last file."""
    path.unlink()
    sync_directory(RECORDS)
    with contextlib.suppress(OSError):  # it has other records, or files that were set aside
        RECORDS.rmdir()


def sync_directory(directory: Path) -> None:
    """Write the names in a directory to the disk."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def lock_of(project: str) -> Path:
    """Return the file that is locked while a process on the server works on a project."""
    return RUNS / f"{project}.lock"


@contextlib.contextmanager
def locked(projects: Iterable[str]) -> Iterator[None]:
    """Wait for the projects' locks and hold them, for this process and the children it starts."""
    RUNS.mkdir(mode=_PRIVATE, exist_ok=True)
    with contextlib.ExitStack() as locks:
        for project in sorted(set(projects)):  # in one order, so that two runs cannot deadlock
            lock = locks.enter_context(lock_of(project).open("a"))
            fcntl.flock(lock, fcntl.LOCK_EX)
            os.set_inheritable(lock.fileno(), True)  # noqa: FBT003
            (RUNS / f"{project}.pid").write_text(f"{os.getpid()}\n")
        yield


def _path_of(project: str) -> Path:
    return RECORDS / f"{project}.json"
