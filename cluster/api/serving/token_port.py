"""Keeps the port for remote tokens open on a manager, as long as such a token exists.

A remote token is a deploy token that was created with ``--remote``. Clients recognize the port by
the fingerprint of its certificate, which is no part of the cluster's CA. It asks for no client
certificate, so nobody is an administrator there (`authentication`).
"""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import closing, nullcontext
from typing import Final

from cluster.api.context import RequestContext
from cluster.api.transport.tcp_endpoint import TcpEndpoint, serve_when_free
from cluster.commands.access.tokens import remote_key
from cluster.errors import NotManager, Unavailable
from cluster.model.token import RemoteKey
from cluster.rpc.tls_context import server_context
from cluster.runtime.task_group import listen, wait_at_most
from stack.engine_api.well_known import TOKEN_PORT

_LOOK_EVERY_S: Final = 1.0  # a manager without a leader announces no changes of tokens
_ALL_ADDRESSES: Final = TcpEndpoint("", TOKEN_PORT)
_ProtocolOf = Callable[[TcpEndpoint], Callable[[], asyncio.BaseProtocol]]


async def serve_remote_tokens(api: RequestContext, protocol_of: _ProtocolOf) -> None:
    """Open and close the port as tokens come and go, until cancelled."""
    while True:
        key = _current_key(api)
        with api.background(_listen(key, protocol_of)) if key else nullcontext():
            while _current_key(api) == key:
                if api.node.info().expiry:
                    await wait_at_most(_LOOK_EVERY_S, api.events.tokens_changed.wait())
                else:
                    await api.events.tokens_changed.wait()
                api.events.tokens_changed.clear()


def _current_key(api: RequestContext) -> RemoteKey | None:
    try:
        if api.node.info().expiry:  # the port then only says why no token can be checked
            return remote_key(api.node.manager().last_known_state())
        return remote_key(api.state)
    except NotManager, Unavailable:
        return None


async def _listen(key: RemoteKey, protocol_of: _ProtocolOf) -> None:
    context = server_context(key)
    context.minimum_version = ssl.TLSVersion.TLSv1_3  # no cipher of TLS 1.2 suits the certificate
    endpoint = _ALL_ADDRESSES._replace(context=context)
    loop = asyncio.get_running_loop()
    protocol = protocol_of(endpoint)
    try:
        with closing(await listen(loop.create_server, protocol, endpoint.host, endpoint.port)):
            await asyncio.Event().wait()
    except OSError as error:
        await serve_when_free(endpoint, protocol, error)
