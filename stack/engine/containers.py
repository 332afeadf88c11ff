"""The calls of the Engine API for one container, which `stackd` serves for tasks on any node."""

import base64
import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from typing import Final
from urllib.parse import quote

from stack.engine.connection import Connection
from stack.engine.http_connection import HttpError, Response
from stack.engine.payloads import Json
from stack.errors import EngineError, EngineUnreachable, NotFound, StackError
lazy from stack.engine.raw_stream import RawStream

_STAT_HEADER: Final = "x-docker-container-path-stat"
_MODE_DIRECTORY: Final = 1 << 31  # of Go's file modes
_MODE_LINK: Final = 1 << 27


class PathStat:
    """What a path in a container is."""

    def __init__(self, content: Json) -> None:
        self.is_directory = bool(content["mode"] & _MODE_DIRECTORY)
        self.link_target = str(content["linkTarget"]) if content["mode"] & _MODE_LINK else ""


class Containers:
    """One method per API call. `container` is an ID or name."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def inspect(self, container: str) -> Json:
        """Return a container as the engine describes it.

        Raises:
            NotFound: it does not exist, or no manager reaches it.
        """
        return self._connection.request("GET", _path(container, "json"))

    def create_command(self, container: str, request: Json) -> str:
        """Create a command in a container; returns its ID."""
        return self._connection.request("POST", _path(container, "exec"), body=request)["Id"]

    def start_command(self, exec_id: str, *, tty: bool) -> tuple[RawStream, bytes]:
        """Start a command; returns its input and output, and what has arrived already."""
        body = {"Detach": False, "Tty": tty}
        response, stream = self._connection.begin(
            "POST", f"/exec/{exec_id}/start", body=body, upgrade="tcp", takes_socket=True
        )
        return stream, response.early_data()

    def start_command_detached(self, exec_id: str) -> None:
        """Start a command, and leave it alone."""
        self._connection.request("POST", f"/exec/{exec_id}/start", body={"Detach": True})

    def command(self, exec_id: str) -> Json:
        """Return a command: Running and ExitCode."""
        return self._connection.request("GET", f"/exec/{exec_id}/json")

    def attach(self, container: str, keys: str = "", *, has_input: bool) -> tuple[RawStream, bytes]:
        """Attach to a container; returns its input and output, and what has arrived already."""
        path = _path(container, "attach")
        output = {"stream": 1, "stdout": 1, "stderr": 1}
        query = {**output, "stdin": int(has_input), "detachKeys": keys or None}
        response, stream = self._connection.begin("POST", path, query, upgrade="tcp")
        return stream, response.early_data()

    def begin_wait(self, container: str) -> Callable[[], int | None]:
        """Begin to wait for a container's end, so that its exit code outlasts its removal.

        The result waits for that code, and gives None if the connection is lost first.
        """
        response, stream = self._connection.begin("POST", _path(container, "wait"))

        def exit_code() -> int | None:
            with closing(stream), suppress(HttpError, OSError, ValueError, KeyError):
                return int(json.loads(response.read())["StatusCode"])
            return None

        return exit_code

    def tell(self, place: str, action: str, query: Json) -> None:
        """Send "resize" or "kill" to "exec/ID" or "containers/ID", which may just have ended."""
        with suppress(StackError), self._connection.another() as fresh:  # ours may be long idle
            fresh.request("POST", f"/{place}/{action}", query)

    def stat(self, container: str, path: str, *, explains: bool = True) -> PathStat:
        """Return what a path in a container is.

        Raises:
            NotFound: it does not exist. If the error `explains` whether the container does, that
                takes another request.
        """
        place = _path(container, "archive")
        try:
            with self._connection.responding("HEAD", place, {"path": path}) as response:
                response.read()
        except EngineError as error:
            if explains or not isinstance(error, NotFound):
                next(self.archive(container, path), None)  # raises it with the server's reason
            raise
        return _stat_in(response)

    def stat_and_archive(self, container: str, path: str) -> tuple[PathStat, Iterator[bytes]]:
        """Return what `stat` and `archive` do, with one request."""
        place = _path(container, "archive")
        stats = []

        def read() -> Iterator[bytes]:
            with self._connection.responding("GET", place, {"path": path}) as response:
                stats.append(_stat_in(response))
                yield b""  # the head is there
                yield from response.chunks()

        chunks = read()
        next(chunks)
        return stats[0], chunks

    def archive(self, container: str, path: str) -> Iterator[bytes]:
        """Iterate over a tar archive of a file or directory."""
        return self._connection.stream(_path(container, "archive"), {"path": path})

    def extract(
        self, container: str, path: str, archive: Iterable[bytes], *, keep_owner: bool
    ) -> None:
        """Extract a tar archive into a directory of a container."""
        place = _path(container, "archive")
        query = {
            "path": path,
            "noOverwriteDirNonDir": "true",
            "copyUIDGID": "true" if keep_owner else None,
        }
        response, stream = self._connection.begin(
            "PUT", place, query, chunks=archive, takes_socket=True
        )
        response.read()
        stream.close()


def _stat_in(response: Response) -> PathStat:
    try:
        content = json.loads(base64.b64decode(response.headers[_STAT_HEADER]))
    except KeyError, ValueError:
        raise EngineUnreachable("the server did not describe the path") from None
    return PathStat(content)


def _path(container: str, action: str) -> str:
    return f"/containers/{quote(container, safe='')}/{action}"
