"""Sends databases and very large paths into their new volumes, before the services are created.

The leader chooses the node and decides whether a volume exists already. `volume_upload` reads the
files. A volume gets all of them or none, so a deployment that ended early is simply run again.

Such a copy is called a first fill.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from itertools import islice
from typing import Final, NamedTuple

from stack.deploy.apply import deployment_request, named_services
from stack.deploy.data.volume_upload import (
    FileChanged,
    LocalFile,
    archive_chunks,
    local_files,
    send_archive,
)
from stack.deploy.events import FillEvent
from stack.deploy.planning.plan import Step, services_to_remove_first
from stack.deploy.poller import INTERVAL_S, Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.project_files import shown_path
from stack.errors import ComposeError, EngineError, StackError
from stack.project_files.first_fill_limit import FIRST_FILL, by_hand, too_large
from stack.translate.stack_spec import FirstFill, StackSpec

_OVERHEAD_PER_FILE_BYTES: Final = 768
"""What tar adds to a file on average: a header of 512 bytes, and half a block of padding."""

_MOST_PERCENT_UNCONFIRMED: Final = 99
"""The progress stays below 100 until the node has confirmed that the volume is complete."""


class ReadyFill(NamedTuple):
    """A first fill that nothing has refused, with its files and the request that begins it."""

    fill: FirstFill
    files: list[LocalFile]
    query: Json
    body: Json


def check_fills(
    client: EngineClient,
    wanted: StackSpec,
    fills: Sequence[FirstFill],
    steps: Sequence[Step],
    *,
    prune: bool,
) -> list[ReadyFill]:
    """Read the paths and ask the leader, without changing anything; `steps` include removals.

    Raises:
        StackError: a path cannot be sent; the message has its place and the way out.
    """
    first = services_to_remove_first(steps, (one for one in steps if one.action == "remove"))
    changes = (one for one in steps if one.action != "remove")
    body = deployment_request(changes, {}) | named_services(wanted, prune=prune)
    body["Remove"] = sorted(first)
    ready = []
    for fill in fills:
        with _explained(fill):
            files = list(islice(_files_of(fill), FIRST_FILL.entries + 1))
            size = sum(one.size_bytes for one in files)
            if len(files) > FIRST_FILL.entries or size > FIRST_FILL.size_bytes:
                raise ComposeError(f"{fill.place}: {too_large(fill)}: {by_hand(fill)}")
            query = {"stack": wanted.name, "size": size}
            if client.request("POST", _route(fill), {**query, "try": 1}, body, is_repeatable=True):
                ready.append(ReadyFill(fill, files, query, body))
    return ready


def send_fill(
    client: EngineClient,
    ready: ReadyFill,
    lease_token: str,
    notify: Callable[[FillEvent], None],
    poller: Poller,
) -> None:
    """Make a volume and fill it, unless it has come to exist; `poller` renews the lease.

    Raises:
        StackError: there is no such volume afterwards.
    """
    fill = ready.fill
    size = ready.query["size"]
    with _explained(fill):
        job = client.request("POST", _route(fill), ready.query, ready.body | {"Lease": lease_token})
        if not job:
            return
        about = {"volume": fill.volume, "path": fill.path, "node": job["Node"], "size_bytes": size}

        def chunks() -> Iterator[bytes]:
            sent_bytes = 0
            next_percent = 0
            for data in archive_chunks(ready.files, _files_of(fill)):
                while next_percent <= _percent_sent(sent_bytes, size, len(ready.files)):
                    notify(FillEvent(**about, percent=next_percent))
                    next_percent += 1
                yield data
                sent_bytes += len(data)
                poller.sleep(0)  # renews the lease when that is due

        send_archive(client, job["ID"], chunks())
        while not (state := client.volume_job(job["ID"]))["IsDone"]:
            poller.sleep(INTERVAL_S)
        if state["Error"]:
            raise EngineError(HTTPStatus.INTERNAL_SERVER_ERROR, state["Error"])
    notify(FillEvent(**about, percent=100))


def _percent_sent(sent_bytes: int, content_bytes: int, file_count: int) -> int:
    """Estimate how much of an archive has been sent, as its exact size is not known."""
    archive_bytes = content_bytes + _OVERHEAD_PER_FILE_BYTES * file_count
    return min(_MOST_PERCENT_UNCONFIRMED, 100 * sent_bytes // archive_bytes)


def _files_of(fill: FirstFill) -> Iterator[LocalFile]:
    return local_files(fill.source, fill.without, fill.deployer)


@contextlib.contextmanager
def _explained(fill: FirstFill) -> Iterator[None]:
    """Reword an error of a first fill, with the mount's place in the compose file and advice."""
    start = f"{fill.place}: {shown_path(fill.path)} cannot be copied into volume {fill.volume}"
    try:
        yield
    except FileChanged as error:
        raise StackError(
            f"{start}, as {error} has changed meanwhile: stop what writes there, for example with"
            " `docker compose stop`, and deploy again"
        ) from None
    except OSError as error:
        way_out = by_hand(fill, "sudo ") if isinstance(error, PermissionError) else "deploy again"
        cause = f"{error.filename or fill.source}: {error.strerror}"
        raise ComposeError(f"{start} ({cause}): {way_out}") from None
    except EngineError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise StackError(f"{start}: {error}") from None
        raise ComposeError(
            f"{start}: {error}; if an administrator deploys the stack once, the token's deployments"
            " then use that volume"
        ) from None


def _route(fill: FirstFill) -> str:
    return f"/stackyard/volumes/{fill.volume}/fill"
