"""``stack cp``: copies files from and to the container of a task, on whatever node it is.

What becomes of a path depends on what is there already, as with Docker's client. Files travel as a
tar archive, which is not kept in memory. It is kept on disk only if it comes from standard input
and goes to several replicas.
"""

import os
import posixpath
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import Queue
from threading import Thread
from types import SimpleNamespace
from typing import IO, Any, Final, NamedTuple

import click

from stack.cli.containers.task_target import Replicas, Target, find_replicas, reaching
from stack.console.command_context import pass_client
from stack.console.compose_options import index_option
from stack.console.option_groups import default_flag
from stack.engine.client import EngineClient
from stack.engine.containers import Containers, PathStat
from stack.engine_api.docker_phrases import NO_SUCH_CONTAINER
from stack.errors import NotFound, StackError, UsageError

_QUEUED_CHUNKS: Final = 4
"""So many chunks of an archive may wait to be sent, which bounds the memory of an upload."""

_CHUNK_BYTES: Final = 256 * 1024
_STANDARD_STREAM: Final = "-"


@click.command()
@click.argument("source", metavar="SOURCE")
@click.argument("destination", metavar="DESTINATION")
@click.option("-a", "--archive", is_flag=True, help="Preserve user and group IDs.")
@click.option("-L", "--follow-link", is_flag=True, help="Follow a symbolic link in SOURCE.")
@default_flag("-q, --quiet", "cp prints nothing")
@index_option
@pass_client
def cp(
    client: EngineClient,
    source: str,
    destination: str,
    *,
    archive: bool,
    follow_link: bool,
    index: int,
) -> None:
    """Copy files between this host and the container of a task, on any node.

    One of SOURCE and DESTINATION is TASK:PATH, and the other a local path, or '-' for a tar archive
    on standard input or output.

    Files are copied from the first running task of a service, and to all its tasks. If one of them
    does not get the files, the others still do, and the exit code is 1.
    """
    remote_source = _place(source)
    remote_destination = _place(destination)
    place = remote_source or remote_destination
    if place is None or (remote_source and remote_destination):
        raise UsageError("give one path as TASK:PATH and the other as a local path")
    task, path = place
    replicas = find_replicas(client, task, index)
    first = replicas.targets[0]
    remote = _ContainerPath(client.containers, first.container, path, archive)
    if remote_source:
        with reaching(first):
            _copy_from(remote, destination, follow_link=follow_link)
        return
    is_repeated = len(replicas.targets) > 1
    with _opened(source, follow_link=follow_link, is_repeated=is_repeated) as prepare:
        if is_repeated or replicas.absent:
            _copy_to_each(replicas, remote, prepare)
        else:
            with reaching(first):
                prepare(remote).send()


def _place(text: str) -> tuple[str, str] | None:
    """Split TASK:PATH, or return None for a local path.

    A local path that contains a colon must begin with "./" or "/".
    """
    task, colon, path = text.partition(":")
    if not colon or not task or task.startswith((".", "/")):
        return None
    return task, path or "/"


class _ContainerPath(NamedTuple):
    """A path in a container, and whether files keep the numbers of their owners."""

    containers: Containers
    id: str
    path: str
    keep_owner: bool

    def followed(self, stat: PathStat) -> str:
        """Return what the path points to if it is a link, which the engine resolves."""
        target = stat.link_target
        return target if target and posixpath.isabs(target) else self.path


# -- from a container ------------------------------------------------------------------------


def _copy_from(remote: _ContainerPath, target: str, *, follow_link: bool) -> None:
    path = remote.path
    if follow_link:
        path = remote.followed(remote.containers.stat(remote.id, path))
    if target == _STANDARD_STREAM:
        for chunk in remote.containers.archive(remote.id, path):
            sys.stdout.buffer.write(chunk)
        return
    stat, chunks = remote.containers.stat_and_archive(remote.id, path)
    into, name = _local_target(Path(target), target, stat, path)
    # a chunk of any size will do: tarfile keeps what it does not need yet
    reader: Any = SimpleNamespace(read=lambda _size: next(chunks, b""))
    with tarfile.open(fileobj=reader, mode="r|") as files:
        _extract(files, into, name, keep_owner=remote.keep_owner)


def _local_target(target: Path, text: str, stat: PathStat, source: str) -> tuple[Path, str | None]:
    """Return the directory to extract into, and the new name of the archive's root.

    The name is None if the root keeps its name, and "" if only its contents are copied.

    Raises:
        StackError: the paths do not fit.
    """
    if target.is_dir():
        return target, "" if stat.is_directory and _is_contents(source) else None
    if target.is_symlink():
        target = target.resolve()
    if target.exists() and not target.is_file():
        raise StackError(f"{text}: is neither a file nor a directory; '-' is standard output")
    if target.exists() and stat.is_directory:
        raise StackError(f"{text}: is a file, and a directory cannot be copied to it")
    if text.endswith("/") and not stat.is_directory:
        raise StackError(f"{text}: no such directory: create it first")
    if not target.parent.is_dir():
        raise StackError(f"{target.parent}: no such directory: create it first")
    return target.parent, target.name


def _extract(files: tarfile.TarFile, into: Path, name: str | None, *, keep_owner: bool) -> None:
    """Extract an archive into the directory `into`, and refuse members that lead out of it.

    The path of each member begins with the name of the archive's root. `name` replaces that name,
    unless it is None.
    """
    files.extraction_filter = lambda member, _: member  # where Python has filters
    for member in files:
        root, _, rest = member.name.partition("/")
        first = root if name is None else name
        member.name = posixpath.join(first, rest) if rest else first
        if member.islnk():  # to another member
            _, _, linked = member.linkname.partition("/")
            member.linkname = posixpath.join(first, linked) if linked else first
        if not member.name:
            continue  # the directory is there
        member.uname = member.gname = ""  # the container's user names mean other users here
        if not keep_owner:
            member.uid = os.geteuid()
            member.gid = os.getegid()
        for path in (member.name, member.linkname if member.islnk() else ""):
            if not Path(os.path.realpath(into / path)).is_relative_to(os.path.realpath(into)):
                raise StackError(
                    f"the container's archive is refused: {path!r} leads out of {into}"
                )
        member.mode &= 0o755  # no setuid, and only the owner may write
        files.extract(member, into, set_attrs=True)


# -- to a container --------------------------------------------------------------------------


class _Upload(NamedTuple):
    """An archive that is still to be read, and the directory of a container that it goes into."""

    remote: _ContainerPath
    into: str
    chunks: Iterator[bytes]

    def send(self) -> None:
        """Extract the archive in the container."""
        remote = self.remote
        remote.containers.extract(remote.id, self.into, self.chunks, keep_owner=remote.keep_owner)


_Prepare = Callable[[_ContainerPath], _Upload]
"""Decides where the source goes in a container, and writes nothing."""


@contextmanager
def _opened(source: str, *, follow_link: bool, is_repeated: bool) -> Iterator[_Prepare]:
    """Make a source ready for one upload, or with `is_repeated` for several."""
    if source != _STANDARD_STREAM:
        yield _from_path(source, follow_link=follow_link)
    elif is_repeated:
        with tempfile.TemporaryFile() as kept:
            shutil.copyfileobj(sys.stdin.buffer, kept)
            yield lambda remote: _Upload(remote, remote.path, _chunks_from_start(kept))
    else:
        yield lambda remote: _Upload(remote, remote.path, _chunks(sys.stdin.buffer))


def _from_path(source: str, *, follow_link: bool) -> _Prepare:
    path = Path(source)
    if follow_link or source.endswith(("/", "/.")):
        path = path.resolve()
    if not path.exists() and not path.is_symlink():
        raise StackError(f"{source}: no such file or directory")
    is_directory = path.is_dir() and not path.is_symlink()

    def prepare(remote: _ContainerPath) -> _Upload:
        into, name = _container_target(remote, source, is_directory=is_directory)
        return _Upload(remote, into, _archive(path, name))

    return prepare


def _chunks_from_start(file: IO[bytes]) -> Iterator[bytes]:
    file.seek(0)
    yield from _chunks(file)


def _chunks(file: IO[bytes]) -> Iterator[bytes]:
    return iter(lambda: file.read(_CHUNK_BYTES), b"")


def _copy_to_each(replicas: Replicas, remote: _ContainerPath, prepare: _Prepare) -> None:
    """Copy to the path of `remote` in as many replicas as possible, and fail if some are left.

    All uploads are prepared before the first is sent. Otherwise a replica that shares a volume with
    an earlier one would find a new directory there, and get the source once more inside it.
    """
    problems = [f"{name}: it does not run" for name in replicas.absent]

    @contextmanager
    def noting_failure(target: Target) -> Iterator[None]:
        try:
            with reaching(target):
                yield
        except StackError as error:
            reason = "; ".join((str(error), *getattr(error, "__notes__", ())))
            problems.append(f"{target.name}: {reason}")

    uploads = {}
    for target in replicas.targets:
        with noting_failure(target):
            uploads[target] = prepare(remote._replace(id=target.container))
    copied = []
    for target, upload in uploads.items():
        with noting_failure(target):
            upload.send()
            copied.append(target.name)
    if problems:
        error = StackError(f"copied only to {', '.join(copied)}" if copied else "copied to no task")
        for problem in problems:
            error.add_note(problem)
        raise error


def _container_target(
    remote: _ContainerPath, source: str, *, is_directory: bool
) -> tuple[str, str]:
    """Return the directory in the container to extract into, and the name of the archive's root.

    Raises:
        StackError: the paths do not fit.
    """
    own_name = Path(os.path.abspath(source)).name  # noqa: PTH100 - a link keeps its name
    target = remote.path
    try:
        # The upload reports a missing container too, unless a missing directory prevents it.
        stat = remote.containers.stat(remote.id, target, explains=target.endswith("/"))
        target = remote.followed(stat)
        if target != remote.path:
            stat = remote.containers.stat(remote.id, target)
    except NotFound as error:
        if str(error).startswith(NO_SUCH_CONTAINER):
            raise
        if target.endswith("/") and not is_directory:
            raise StackError(f"{target}: no such directory in the container") from None
        parent, name = posixpath.split(target.rstrip("/"))
        return parent or "/", name
    if stat.is_directory:
        return target, "." if is_directory and _is_contents(source) else own_name
    if is_directory:
        raise StackError(f"{target}: is a file, and a directory cannot be copied to it")
    parent, name = posixpath.split(target)
    return parent or "/", name


def _archive(path: Path, name: str) -> Iterator[bytes]:
    """Yield a tar archive of a file or directory, which is called `name` in the archive."""
    chunks: Queue[bytes | BaseException] = Queue(maxsize=_QUEUED_CHUNKS)

    writer: Any = SimpleNamespace(write=lambda data: chunks.put(bytes(data)))

    def write() -> None:
        try:
            with tarfile.open(
                fileobj=writer,
                mode="w|",
                format=tarfile.PAX_FORMAT,
                bufsize=_CHUNK_BYTES,
            ) as files:
                files.add(path, arcname=name)
        except BaseException as error:  # noqa: BLE001 - raised again by the reader
            chunks.put(error)
        else:
            chunks.put(b"")

    Thread(target=write, daemon=True).start()
    while chunk := chunks.get():
        if isinstance(chunk, OSError):  # else it would seem to come from the connection
            raise StackError(f"{chunk.filename or path}: {chunk.strerror or chunk}")
        if isinstance(chunk, BaseException):
            raise chunk
        yield chunk


def _is_contents(path: str) -> bool:
    """Whether a path names what is in a directory, and not the directory itself."""
    return path.endswith("/.") or path == "."
