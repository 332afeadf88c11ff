"""``stack volume move``, ``save`` and ``load``: transfer data between nodes and archives.

A plain tar archive gets a checksum here, so nodes unpack only one kind of archive.
A mirror is a local copy of a volume on its node, from which the data is read for a transfer.
"""

import contextlib
import gzip
import io
import itertools
import math
import os
import sys
import tarfile
import zlib
from collections.abc import Generator, Iterator
from functools import partial
from io import BufferedReader
from pathlib import Path
from shlex import quote
from typing import IO, cast

import click

from stack.console.command_context import now_s, pass_client, print_warnings
from stack.console.confirmation import can_ask, confirm, yes_option
from stack.console.duration_type import duration
from stack.console.files import whole_file
from stack.console.stopped_services import StoppedServices
from stack.console.terminal import say
from stack.console.volume_jobs import data_job, print_steps
from stack.deploy.data.volume_upload import send_archive
from stack.deploy.draining.front_warnings import front_warnings
from stack.deploy.poller import INTERVAL_S, Poller
from stack.engine.client import EngineClient
from stack.engine.engine_volumes import engine_archives
from stack.engine.payloads import Json
from stack.engine_api.volume_archive import (
    END_OF_TAR,
    NO_CHECKSUM,
    TRAILER_BYTES,
    ArchiveWriter,
    DamagedArchive,
    is_trailer,
    split_archives,
)
from stack.errors import EngineUnreachable, NotFound, StackError, Unavailable, UsageError

_ATTEMPTS = 5
"""How often a move is begun at most. More changes of the leader need a person's attention."""

_JOB_ID_BYTES = 16
"""The client chooses the ID of a job that saves; so many random bytes cannot be guessed."""

_DAY_S = 24 * 3600

no_mirror_option = click.option(
    "--no-mirror",
    is_flag=True,
    help="Make no local mirror first. This saves disk space, but services wait for the transfer.",
)


@click.command("move")
@click.argument("name", metavar="VOLUME")
@click.argument("node", metavar="NODE")
@no_mirror_option
@yes_option
@pass_client
def move(client: EngineClient, name: str, node: str, *, no_mirror: bool, yes: bool) -> None:
    """Move a volume and its services to another node.

    The other volumes of these services move with it. Most of the data is copied while they run.
    They stop for the final sync, and start on the new node. If anything fails before that, they
    continue where they were: run the command again. The old copy stays under another name until
    'stack volume prune'.

    On a terminal, the command asks before it takes a service away from its front proxy.
    """
    if is_path(name):
        raise UsageError(
            "the path of a bind mount is not moved: stop what writes to it, copy the files, and run"
            f" `stack volume use {quote(name)} {quote(node)}`"
        )
    # A script gets these warnings as the first step of the move.
    warnings = front_warnings(client, node, volume=name) if can_ask() and not yes else []
    if warnings:
        print_warnings(warnings)
        confirm(f"Move volume {name} to {node} anyway?", yes=False)
    stopped = StoppedServices(client)
    _move_under_any_leader(client, name, node, no_mirror=no_mirror)
    try:
        stopped.wait_for_users([name])
    except KeyboardInterrupt:
        say(f"{name}: too late to cancel: it is done", err=True)
        raise


def is_path(name: str) -> bool:
    """Whether an argument is the path of a bind mount; one that is not absolute is refused."""
    if "/" in name and not name.startswith("/"):
        raise UsageError(f"{name} is not a volume or absolute path: 'stack volume ls' shows both")
    return name.startswith("/")


def move_volume(
    client: EngineClient, name: str, node: str = "", *, source: str = "", no_mirror: bool
) -> None:
    """Move a volume and print the steps; begin again if the leader changes.

    Without a `node`, the leader chooses among those with room, as it would for a new task. A
    volume that has left the node with the ID `source` meanwhile stays where it is.
    """
    try:
        _move_under_any_leader(client, name, node, source=source, no_mirror=no_mirror)
    except StackError:
        # The scheduler gives a volume that has only the project's files a new home at any time.
        home = _home_of(client, name) if source else None
        if home is None or home["NodeID"] == source:
            raise
        say(f"{name}: is on {home['Node']} already")


def _home_of(client: EngineClient, name: str) -> Json | None:
    """Return the entry of the node that has a volume's current data; None if that is unknown."""
    with contextlib.suppress(StackError):  # the error of the move matters more
        named = (one for one in client.volumes()["Volumes"] if one["Name"] == name)
        homes: list[Json] = [one for one in named if one["Use"] == "data" or "IsHome" in one]
        if len(homes) == 1:
            return homes[0]
    return None


def _move_under_any_leader(
    client: EngineClient, name: str, node: str, *, source: str = "", no_mirror: bool
) -> None:
    begin = partial(client.move_volume, name, node, source=source, no_mirror=no_mirror)
    poller = Poller()
    was_ever_accepted = False
    for attempt in range(1, _ATTEMPTS + 1):
        is_accepted = False
        try:
            with data_job(client, name, begin) as job_id:
                is_accepted = True
                was_ever_accepted = True
                print_steps(client, name, job_id)
        except (NotFound, Unavailable) as error:
            # A new leader does not know the job. Before it is elected, any request is unavailable.
            is_lost = is_accepted if isinstance(error, NotFound) else was_ever_accepted
            if attempt == _ATTEMPTS or not is_lost:
                raise
            say(f"{name}: the leader changed, beginning again")
            poller.sleep(INTERVAL_S)
        else:
            return


@click.command("save")
@click.argument("names", nargs=-1, required=True, metavar="VOLUME...")
@click.option(
    "-o",
    "--output",
    type=click.Path(),
    help="File, or for several volumes a directory; default: standard output.",
)
@click.option("--stop", is_flag=True, help="Stop the services instead of pausing them.")
@click.option("--live", is_flag=True, help="Keep services running; files may be inconsistent.")
@no_mirror_option
@click.option(
    "--max-pause",
    "max_pause_s",
    type=duration,
    default=0.0,
    metavar="SECONDS",
    help="Give up if the pause takes longer; default: 30, with --no-mirror an hour.",
)
@pass_client
def save(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    output: str | None,
    stop: bool,
    live: bool,
    no_mirror: bool,
    max_pause_s: float,
) -> None:
    """Save volumes as tar archives, all at one point in time.

    The containers that use them are paused while the node updates a local copy (the mirror), from
    which the archives are read. The archives have a checksum, and are crash-consistent. With
    --stop, the containers are shut down cleanly instead.

    On plain Docker or Docker Swarm, stop the containers first, or pass --live.
    """
    if stop and live:
        raise UsageError("--stop and --live exclude each other")
    if max_pause_s > _DAY_S:
        raise UsageError(f"--max-pause {max_pause_s:g} is more than a day: allow less")
    names = tuple(dict.fromkeys(names))
    job_id = os.urandom(_JOB_ID_BYTES).hex()
    shown = ", ".join(names)
    containers = "running" if live else "paused"
    query = {
        "while": "stopped" if stop else containers,
        "no-mirror": "1" if no_mirror else None,
        "max-pause-ms": math.ceil(max_pause_s * 1000) or None,
        "job": job_id,
    }
    stopped = StoppedServices(client) if stop else None
    with contextlib.ExitStack() as opened:
        files = [opened.enter_context(_open_output(place)) for place in _places(names, output)]
        archives = opened.enter_context(contextlib.closing(_archives(client, names, query)))
        try:
            for number, data in split_archives(archives, len(names)):
                files[number].write(data)
        except (DamagedArchive, EngineUnreachable) as error:
            reason = _job_status(client, job_id).get("Error")
            if isinstance(error, EngineUnreachable) and not reason:
                raise
            raise StackError(f"volume {shown} was not saved: {reason or error}") from None
    for step in _job_status(client, job_id).get("Steps", ()):
        say(f"{shown}: {step}", err=True)
    if stopped is not None:
        stopped.wait_for_users(names)


def _archives(client: EngineClient, names: tuple[str, ...], query: Json) -> Generator[bytes]:
    """Iterate over the archives of a cluster, or else over those of a plain Docker Engine."""
    try:
        yield from client.volume_archives(names, query)
    except NotFound:
        if client.is_stackd():
            raise
        yield from engine_archives(client, names, is_live=query["while"] == "running")


def _places(names: tuple[str, ...], output: str | None) -> list[str | None]:
    """Return where the archives go; None is standard output."""
    is_directory = output is not None and Path(output).is_dir()
    if len(names) > 1 and not is_directory:
        raise UsageError("several volumes need a directory that exists: name one with -o")
    if output is None and sys.stdout.isatty():
        raise UsageError(
            "cannot write an archive to a terminal: name a file with -o, or use a pipe"
        )
    return [f"{output}/{Path(name).name}.tar" if is_directory else output for name in names]


def _job_status(client: EngineClient, job_id: str) -> Json:
    """Return what the leader knows of a job; nothing if the leader has changed."""
    try:
        return client.volume_job(job_id)
    except StackError:
        return {}


@contextlib.contextmanager
def _open_output(output: str | None) -> Iterator[IO[bytes]]:
    """Open a file, or standard output."""
    if output is None:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    try:
        with whole_file(output) as file:
            yield file
    except OSError as error:
        raise StackError(f"{output}: {error.strerror or error}") from None


@click.command("load")
@click.argument("name", metavar="VOLUME")
@click.option(
    "-i",
    "--input",
    "source",
    type=click.Path(exists=True, dir_okay=False),
    help="File; default: standard input.",
)
@click.option("--node", default="", metavar="NODE", help="Where to create a new volume.")
@click.option(
    "--plain",
    is_flag=True,
    help="Accept a tar or tar.gz archive without a checksum, as from 'tar -C DIRECTORY -c .'.",
)
@click.option("--dry-run", is_flag=True, help="Only say what would be replaced.")
@yes_option
@pass_client
def load(
    client: EngineClient,
    name: str,
    *,
    source: str | None,
    node: str,
    plain: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Replace a volume's data with an archive.

    The archive comes from 'stack volume save', or with --plain from tar.

    Nothing changes until all data has arrived and its checksum is right. Then the services that use
    the volume stop for a moment. The present data is set aside for three days, and the command
    prints how to bring it back.
    """
    if source is None and sys.stdin.isatty():
        raise UsageError("no archive: name a file with -i, or use a pipe")
    standard = contextlib.nullcontext(cast("BufferedReader", sys.stdin.buffer))
    with open(source, "rb") if source is not None else standard as file:  # noqa: PTH123
        chunks = plain_chunks(file) if plain else saved_chunks(file)
        try:
            first = next(chunks, b"")
            for sentence in client.load_consequences(name, node):
                say(sentence)
            if dry_run:
                return
            if source is not None:
                confirm(f"Replace all data in volume {name}?", yes=yes)
            begin = partial(client.start_volume_job, name, "load", node)
            stopped = StoppedServices(client)
            with data_job(client, name, begin) as job_id:
                send_archive(client, job_id, itertools.chain([first], chunks))
                print_steps(client, name, job_id)
                stopped.wait_for_users([name], has_other_data=True)
        except DamagedArchive as error:
            raise StackError(f"volume {name} was not loaded: {error}") from None


CHUNK_BYTES = 4 * 1024 * 1024


def saved_chunks(file: IO[bytes]) -> Iterator[bytes]:
    """Iterate over an archive of ``stack volume save``.

    Raises:
        DamagedArchive: before the first chunk, if it is a file that has no checksum.
    """
    if file.seekable():
        start = file.tell()
        file.seek(max(start, file.seek(0, io.SEEK_END) - TRAILER_BYTES))
        if not is_trailer(file.read(TRAILER_BYTES)):
            raise DamagedArchive(NO_CHECKSUM)
        file.seek(start)
    yield from iter(lambda: file.read(CHUNK_BYTES), b"")


def plain_chunks(file: io.BufferedReader) -> Iterator[bytes]:
    """Iterate over a tar archive, which may be compressed with gzip, and then over its checksum.

    Raises:
        DamagedArchive: the data is not a tar archive, or is cut off.
    """
    source = gzip.GzipFile(fileobj=file) if file.peek(1).startswith(b"\x1f") else file
    root = tarfile.TarInfo(".")  # like a new volume's root; the archive may override it
    root.type = tarfile.DIRTYPE
    root.mode = 0o755
    root.mtime = int(now_s())
    written = ArchiveWriter()
    end = b""
    try:
        data = source.read(CHUNK_BYTES)
        tarfile.TarInfo.frombuf(data[: tarfile.BLOCKSIZE], "utf-8", "surrogateescape")
        data = root.tobuf() + data
        while data:
            written.add(data)
            end = (end + data[-len(END_OF_TAR) :])[-len(END_OF_TAR) :]
            yield data
            data = source.read(CHUNK_BYTES)
    except tarfile.HeaderError:
        raise DamagedArchive(
            "the data is empty or not a tar archive: only gzip is decompressed automatically"
        ) from None
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise DamagedArchive(f"the compressed data is damaged: {error}") from None
    if is_trailer(end[-TRAILER_BYTES:]):
        raise DamagedArchive("the archive is from `stack volume save`: load it without --plain")
    if end != END_OF_TAR or written.size % tarfile.BLOCKSIZE:
        raise DamagedArchive("the data is incomplete: the end of the tar archive is missing")
    yield written.trailer()
