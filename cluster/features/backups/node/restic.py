"""Runs restic on one repository of off-site backups, for nodes and for the leader.

restic runs in a mount namespace that hides the host (`closed_host`), because anyone who can write
to a repository decides which paths are restored. It gets its secrets through the environment, and
through files of that namespace, which exist only in memory.

A *line* is the series of snapshots that one cluster writes. Its tag has the time at which it began.

This module matches text of restic.
"""

import asyncio
import contextlib
import math
import os
import re
import shutil
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Final

import msgspec

from cluster.engine.directory_trees import ENVIRONMENT, write_out
from cluster.errors import FailedPrecondition, NotFound, Unauthenticated
from cluster.executor.restic_version import old_restic_warning
from cluster.features.backups.node.dumps import check_dump
from cluster.features.volumes.node.child_process import ChildProcess, DataProgram
from cluster.features.volumes.node.confinement import (
    DIRECTORY,
    Extras,
    check_mounts,
    closed_host,
    path_of,
)
from cluster.features.volumes.node.files import in_thread, remove_devices
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot
from cluster.runtime.task_group import run_beside
from cluster.system import libc

OPEN_TIMEOUT_S: Final = 30.0
"""The wait for a destination that is silent; one that refuses is reported sooner."""

STALL_S: Final = 300.0
"""The wait for a destination that falls silent during a run. restic 0.14 would wait for ever."""

_STALL_BYTES: Final = 64 * 1024  # a stalled run still renews its lock
_RETRIES: Final = 4
"""A run fails at this many retries of one request. restic would go on for a quarter of an hour."""

_CREATE_TIMEOUT_S: Final = 2 * OPEN_TIMEOUT_S  # it also derives a key, and makes directories
_RUN_TIMEOUT_S: Final = 24 * 3600.0  # a run that makes progress may take very long
_WATCH_EVERY_S: Final = 0.5
_ERROR_CHARACTERS: Final = 400  # of restic's messages, which the cluster stores
_NUMBER_LIMIT: Final = 1 << 63  # times and lines must fit into messages between nodes
_UNREADABLE: Final = 3  # restic's exit status when it could not read some files
_MOST_OUTPUT_BYTES: Final = 1 << 30
_MOST_MESSAGE_BYTES: Final = 1 << 20
_LITTLE_MEMORY: Final = ("env", "GOMAXPROCS=2", "prlimit", f"--data={1 << 30}")
_RETRY: Final = re.compile(r"^(.*) returned error, retrying after \S+ (.*)", re.MULTILINE)
_MISSING: Final = re.compile(r"config.{0,400}(no such file|not exist)")
_OF_HOST: Final = (
    "etc/resolv.conf", "etc/hosts", "etc/nsswitch.conf", "etc/ssl", "etc/pki",
    "etc/ca-certificates", "dev/urandom",
)  # fmt: skip
_SSH: Final = b"""IdentityFile /SSH_KEY
UserKnownHostsFile /SSH_KNOWN_HOSTS
StrictHostKeyChecking yes
BatchMode yes
ConnectTimeout 15
ServerAliveInterval 15
"""
_FILES: Final = ("SSH_KEY", "SSH_KNOWN_HOSTS", "CA_CERT")


class _Snapshot(msgspec.Struct):
    id: str
    time: datetime
    tags: list[str] | None = None


class _Incomplete(FailedPrecondition):
    """restic could not read some files."""


def find_restic() -> Path:
    """Return the program.

    Raises:
        FailedPrecondition: it is missing.
    """
    program = shutil.which("restic")
    if program is None:
        raise FailedPrecondition(f"restic is missing on {os.uname().nodename}: install it there")
    return Path(program)


def check_restic() -> bool:
    """Return True, or raise `FailedPrecondition` if the program is missing or old."""
    if warning := old_restic_warning():
        raise FailedPrecondition(warning)
    return bool(find_restic())


class Restic:
    """One repository.

    All methods raise `FailedPrecondition` with restic's reason, or `Unavailable` if it was killed.
    """

    def __init__(self, repository: Destination, state_dir: Path, relay: str = "") -> None:
        """Use `repository`, or its `relay`; restic keeps its encrypted cache below `state_dir`."""
        self._repository = repository
        self._relay = relay
        self._url = repository.url + repository.below
        self._cache = state_dir / "restic"

    async def open(self) -> None:
        """Check that the repository responds, and that the password fits.

        Raises:
            NotFound: there is none.
            Unauthenticated: the password is wrong.
        """
        await self._run("cat", "config", "--no-lock", timeout_s=OPEN_TIMEOUT_S)

    async def create(self) -> None:
        """Create the repository unless it exists."""
        try:
            await self.open()
        except NotFound:
            await self._run("init", timeout_s=_CREATE_TIMEOUT_S)

    async def add_password(self, password: str) -> None:
        """Let a further password open the repository."""
        await self.unlock()
        await self._run("key", "add", "--new-password-file=/new", files={"new": password.encode()})

    async def unlock(self) -> None:
        """Remove the locks of killed runs; the leader has only one run for each repository."""
        await self._run("unlock", "--remove-all", timeout_s=OPEN_TIMEOUT_S)

    async def snapshots(self) -> list[OffsiteSnapshot]:
        """Return all snapshots, the one that counts as the newest last; raises as `open`."""
        await self.open()
        return await self.list_again()

    async def list_again(self) -> list[OffsiteSnapshot]:
        """Return the `snapshots` of a repository that has just responded."""
        listed = await self._run("snapshots", "--json", "--no-lock")
        try:
            found = map(_parsed, msgspec.json.decode(listed, type=list[_Snapshot]))
            return sorted(filter(_is_in_range, found), key=lambda saved: (saved.line, saved.at))
        except ValueError as error:
            raise self.error(f"its list of snapshots is invalid: {error}") from None

    async def save(
        self,
        directory: Path,
        new: OffsiteSnapshot,
        files: Mapping[str, bytes] = {},
        but: Sequence[str] = (),
        bytes_per_s: int = 0,
    ) -> None:
        """Add a snapshot of a directory and further `files`; `but` are patterns to exclude.

        `bytes_per_s` limits the upload, unless it is 0.
        """
        check_mounts(directory)
        if not self._relay:
            await self.unlock()
        time = f"{_time_of(new):%F %T}"
        tags = [f"--tag={tag}" for tag in _tags_of(new)]
        excluded = [f"--exclude={DIRECTORY}/{pattern}" for pattern in but]
        paths = [DIRECTORY, *(f"/{name}" for name in files)]
        limit = f"--limit-upload={math.ceil(bytes_per_s / 1024)}"  # in KiB/s
        try:
            await self._run(
                "backup", "--quiet", "--cleanup-cache", "--host=stackyard", f"--time={time}",
                limit, *tags, *excluded, *paths, directory=directory, files=files,
            )  # fmt: skip
        except _Incomplete:  # restic has saved the rest, which must not count as a snapshot
            whole_second = new.at - new.at % SECOND_NS
            for saved in await self.snapshots():
                if saved.line == new.line and saved.at == whole_second:
                    await self._run("forget", "--quiet", saved.id)
            raise

    async def forget(self, snapshots: Sequence[OffsiteSnapshot], *, prunes: bool) -> None:
        """Remove these snapshots; `prunes` frees their room, and that of earlier ones."""
        if snapshots:
            options = ["--prune"] if prunes else []
            await self._run("forget", "--quiet", *options, "--", *(one.id for one in snapshots))

    async def fetch(
        self, snapshot: OffsiteSnapshot, directory: Path, *, is_test: bool = False
    ) -> None:
        """Fill an empty directory with that of a snapshot; a test takes nothing from the cache."""
        await self.open()
        options = ["--quiet", "--no-lock", "--target=/", f"--include={DIRECTORY}"]
        if is_test:
            options.append("--no-cache")
        if b"--sparse" in await self._run("restore", "--help"):  # since restic 0.15
            options.append("--sparse")
        await self._run(
            "restore", *options, "--", snapshot.id, directory=directory, is_writable=True
        )
        if snapshot.is_dump:
            await in_thread(check_dump, directory)
        await in_thread(remove_devices, directory)
        await in_thread(write_out, directory)

    async def read(self, snapshot: str, name: str) -> bytes:
        """Return one of the further files of a snapshot."""
        return await self._run("dump", "--quiet", "--no-lock", "--", snapshot, f"/{name}")

    async def blobs(self) -> bytes:
        """Return a line for each piece of data that the indexes list."""
        return await self._run("list", "blobs", "--no-lock")

    async def inspect(self, *arguments: str) -> bytes:
        """Run a command that reads a worker's file, which may unpack to any size."""
        return await self._run(*arguments, "--no-lock", "--no-cache", under=_LITTLE_MEMORY)

    @contextlib.asynccontextmanager
    async def start(
        self,
        command: Sequence[str],
        directory: Path | None,
        *,
        is_writable: bool,
        files: Mapping[str, bytes] = {},
    ) -> AsyncIterator[tuple[ChildProcess, IO[bytes]]]:
        """Run a program that has the credentials; yield it and the file with its messages."""
        variables, extras = self._surroundings(files)
        host = closed_host(directory or self._cache, is_writable=is_writable, extras=extras)
        with contextlib.ExitStack() as stack:
            errors = stack.enter_context(os.fdopen(libc.memfd_create("messages"), "r+b", 0))
            self._cache.mkdir(mode=0o700, parents=True, exist_ok=True)
            namespace = await in_thread(stack.enter_context, host)  # a share may hang
            # The program is killed with stackd, lest it save a directory that is being removed.
            entering = ("setpriv", "--pdeathsig=KILL", "nsenter", f"--mount={path_of(namespace)}")
            name = "sftp" if command[0] == "sftp" else "restic"
            process = DataProgram(
                name, (*entering, *command), errors, pass_fds=(namespace,), env=variables
            )
            async with process:
                yield process, errors

    async def _run(
        self,
        *arguments: str,
        directory: Path | None = None,
        is_writable: bool = False,
        files: Mapping[str, bytes] = {},
        timeout_s: float = _RUN_TIMEOUT_S,
        under: Sequence[str] = (),
    ) -> bytes:
        """Run restic, and return its output.

        It sees `directory` as `DIRECTORY`, and `files` at the top. `under` is a command to run it.
        """
        options = []
        if "CA_CERT" in self._repository.credentials:
            options.append("--cacert=/CA_CERT")
        if self._relay:
            options.append("--option=rest.connections=2")  # more would only wait
        command = (*under, "/restic", *options, *arguments)
        started = self.start(command, directory, is_writable=is_writable, files=files)
        try:
            async with asyncio.timeout(timeout_s), started as (process, errors):
                output = await run_beside(self._output(process), self._watch(process, errors))
                status = await process.wait()
                messages = messages_in(errors)
        except TimeoutError:
            raise self.error(f"no response within {timeout_s:.0f} s") from None
        except OSError as error:
            if isinstance(error, FileNotFoundError) and "destination" in str(error.filename):
                raise self.error("the directory is missing: mount it on all managers") from None
            raise self.error(error.strerror or str(error)) from None
        if status == _UNREADABLE:
            raise _Incomplete(str(self.error(messages)))
        if status and "unsupported repository version" in messages:
            await in_thread(check_restic)  # raises a better error if the program is too old
        if status:
            raise self._failure(messages or f"restic ended with status {status}")
        return output

    def _surroundings(self, files: Mapping[str, bytes]) -> tuple[Mapping[str, str], Extras]:
        """Return restic's environment, and what it sees of the host."""
        url = self._repository.url
        given = self._repository.credentials
        is_directory = url.startswith("/") and not self._relay
        place = ("/destination" if is_directory else url) + self._repository.below
        variables = {
            **{name: value for name, value in given.items() if name not in _FILES},
            **ENVIRONMENT,
            "RESTIC_REPOSITORY": self._relay or place,
            "RESTIC_PASSWORD_FILE": "/password",
            "RESTIC_CACHE_DIR": "/cache",
            "TMPDIR": "/cache",
            "TZ": "UTC",
        }
        if "PROXY" in given:
            variables["HTTPS_PROXY"] = given["PROXY"]
            variables["HTTP_PROXY"] = given["PROXY"]
        writable = {"cache": self._cache}
        if is_directory:
            writable["destination"] = Path(url)
        extras = Extras(
            read={"restic": find_restic(), **{name: Path("/", name) for name in _OF_HOST}},
            written=writable,
            files={
                "password": self._repository.password.encode(),
                "etc/passwd": b"root:x:0:0::/:/bin/sh\n",
                "etc/ssh/ssh_config": _SSH,
                **{name: f"{given[name].strip()}\n".encode() for name in _FILES if name in given},
                **files,
            },
        )
        return variables, extras

    async def _output(self, process: ChildProcess) -> bytes:
        process.end_input()
        output = bytearray()
        while data := await process.read():
            output += data
            if len(output) > _MOST_OUTPUT_BYTES:
                raise self.error(f"restic returns more than {_MOST_OUTPUT_BYTES >> 20} MiB")
        await process.wait()
        return bytes(output)

    async def _watch(self, process: ChildProcess, errors: IO[bytes]) -> None:
        """Fail when restic stands still, or keeps repeating a request as for a full destination."""
        loop = asyncio.get_running_loop()
        moved_before = 0
        since_s = loop.time()
        while True:
            await asyncio.sleep(_WATCH_EVERY_S)
            moved = process.moved_bytes()
            if moved is None or moved - moved_before > _STALL_BYTES:
                moved_before = moved or 0
                since_s = loop.time()
            elif loop.time() - since_s >= STALL_S:
                raise self.error(f"it has stopped responding: no progress for {STALL_S:.0f} s")
            if repeated := _repeated_request(messages_in(errors)):
                raise self._failure(repeated)
            if os.fstat(errors.fileno()).st_size > _MOST_MESSAGE_BYTES:
                raise self._failure(messages_in(errors))

    def _failure(self, messages: str) -> Exception:
        """Return the error that restic's messages stand for."""
        if "wrong password" in messages:
            return Unauthenticated(f"{self._url}: the password is wrong")
        if _MISSING.search(messages):
            text = f"{self._url}: there is no repository"
            if self._url.startswith("/"):
                text += ": all managers must have the same share there"
            return NotFound(text)
        text = messages
        if "unable to start the sftp session" in text:  # restic often loses what ssh says
            text = f"ssh cannot log in: check the address, the key and the host's key ({text})"
        # Leave out restic's own advice, paths that exist only in its namespace, and its JSON.
        text = text.partition("Is there a repository")[0]
        text = text.replace("/destination/", "")
        text = text.partition('{"message_type"')[0]
        text = text.replace("Fatal: ", "")
        distinct_lines = dict.fromkeys(text.splitlines())
        return self.error(" ".join(distinct_lines))

    def error(self, text: str) -> FailedPrecondition:
        """Return an error that names the repository and shows no secret."""
        for secret in (self._repository.password, *self._repository.credentials.values()):
            text = text.replace(secret, "***")
        return FailedPrecondition(f"{self._url}: {' '.join(text[:_ERROR_CHARACTERS].split())}")


def is_snapshot(shown: bytes, new: OffsiteSnapshot) -> bool:
    """Whether the output of `restic cat snapshot` describes the snapshot `new`.

    It compares all the members by which snapshots are chosen and kept.
    """
    found = msgspec.json.decode(shown, type=dict)
    expected = {
        "time": f"{_time_of(new):%FT%TZ}",
        "tags": _tags_of(new),
        "hostname": "stackyard",
        "paths": [DIRECTORY],
    }
    return all(found.get(member) == value for member, value in expected.items())


def messages_in(errors: IO[bytes]) -> str:
    """Return the messages of a program that `Restic.start` runs."""
    return os.pread(errors.fileno(), _MOST_MESSAGE_BYTES, 0).decode(errors="replace")


def _repeated_request(messages: str) -> str:
    """Return the request that restic has retried too often, with its last error; else ""."""
    retries = _RETRY.findall(messages)
    if not retries:
        return ""
    [(request, count)] = Counter(request for request, _ in retries).most_common(1)
    last_errors = dict(retries)
    return f"{request}: {last_errors[request]}" if count >= _RETRIES else ""


def _is_in_range(snapshot: OffsiteSnapshot) -> bool:
    """Whether a snapshot's numbers are usable; a node may have written any."""
    return 0 <= snapshot.line < _NUMBER_LIMIT and 0 <= snapshot.at < _NUMBER_LIMIT


def _time_of(new: OffsiteSnapshot) -> datetime:
    return datetime.fromtimestamp(new.at // SECOND_NS, UTC)


def _tags_of(new: OffsiteSnapshot) -> list[str]:
    tags = [f"line={new.line}", f"cluster={new.cluster_id}"]
    if new.is_dump:
        tags.append("dump")
    return tags


def _parsed(snapshot: _Snapshot) -> OffsiteSnapshot:
    # With restic 0.11, earlier releases have stored all tags as one.
    tags = {}
    for tag in ",".join(snapshot.tags or ()).split(","):
        name, _, value = tag.partition("=")
        tags[name] = value
    return OffsiteSnapshot(
        id=snapshot.id,
        at=Timestamp(int(snapshot.time.timestamp()) * SECOND_NS),
        line=Timestamp(int(tags.get("line", 0))),
        cluster_id=tags.get("cluster", ""),
        is_dump="dump" in tags,
    )
