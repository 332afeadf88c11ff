"""Describes a TCP address of the API or its metrics, and opens it later if it is not available.

A member of a cluster must not stay down because another program has such an address, or the host
does not have it yet.
"""

import asyncio
import errno
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.runtime.log import log
from cluster.runtime.task_group import listen

if TYPE_CHECKING:
    import ssl

    from cluster.api.transport.tls_files import TlsFiles

_RETRY_S: Final = 2.0


class TcpEndpoint(NamedTuple):
    """A TCP address to serve on, with TLS unless `context` is None.

    The context is either fixed, or follows a user's files. An address that `is_for_metrics` serves
    only metrics, and without TLS any client may read them.
    """

    host: str
    port: int
    context: ssl.SSLContext | TlsFiles | None = None
    is_for_metrics: bool = False


async def serve_when_free(
    endpoint: TcpEndpoint, protocol: Callable[[], asyncio.BaseProtocol], error: OSError
) -> None:
    """Serve on an address that could not be opened, once that is possible, until cancelled."""
    address = f"{endpoint.host}:{endpoint.port}"
    is_taken = error.errno == errno.EADDRINUSE
    remedy = (
        f"stop the program that 'ss -ltnp sport = :{endpoint.port}' shows"
        if is_taken
        else f"run 'ip address' to check that this host has {endpoint.host}"
    )
    option = "--metrics" if endpoint.is_for_metrics else "--host"
    log.error(
        "cannot serve on a TCP address yet",
        address=address,
        error=error.strerror or str(error),
        remedy=f"{remedy}, or change {option}" if endpoint.host else remedy,
    )
    loop = asyncio.get_running_loop()
    while True:
        await asyncio.sleep(_RETRY_S)
        try:
            server = await listen(loop.create_server, protocol, endpoint.host, endpoint.port)
        except OSError:
            continue
        log.info("serving on a TCP address", address=address)
        with closing(server):
            await asyncio.Event().wait()
