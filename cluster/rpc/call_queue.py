"""Runs one gRPC server on a unix socket, as one of the queues of `cluster.rpc.server`.

A gRPC server hands one call to the event loop, and the next one some turns of the loop later. The
others wait in its queue, which it does not show.
"""

import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

import grpc

from cluster.ca.credentials import NodeCredentials
from cluster.errors import ClusterError
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import Empty
from cluster.rpc.methods import Method
from cluster.rpc.settings import LONGEST_WAIT_S, SESSION_OPTIONS, Options

_NO_METHOD: Final = Method("Server/Nothing", Empty, Empty)
_STOP_GRACE_S: Final = 0.5
_NAME_BYTES: Final = 16  # random, so that no other process can take the socket's name first


class CallQueue(grpc.GenericRpcHandler):
    """A gRPC `server`, which its owner starts, on the abstract unix socket `name`."""

    def __init__(
        self,
        methods: Mapping[str, grpc.RpcMethodHandler[bytes, bytes]],
        configuration: Callable[[], grpc.ServerCertificateConfiguration],
        own: Callable[[], NodeCredentials],
        options: Options,
    ) -> None:
        """Serve `methods`, which are keyed by path.

        `configuration` returns the manager's newest TLS configuration. `own` returns its newest
        credentials, with which `catch_up` calls this server.
        """
        self._methods = methods
        self._configuration = configuration
        self._own = own
        self._fetched = configuration()
        self._own_channel: NodeChannel | None = None
        # An abstract socket leaves no file behind, however the process ends. Local processes can
        # connect to it, and need a certificate like everyone else.
        self.name = f"stackd-rpc-{secrets.token_hex(_NAME_BYTES)}"
        self.server = grpc.aio.server(handlers=(self,), options=options)
        credentials = grpc.dynamic_ssl_server_credentials(
            self._fetched,
            self._fetch_configuration,  # type: ignore[arg-type]  # None means "no change", which the stubs lack
            require_client_authentication=True,
        )
        self.server.add_secure_port(f"unix-abstract:{self.name}", credentials)

    def service(
        self, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[bytes, bytes] | None:
        """Return the handler of a call to gRPC."""
        return self._methods.get(handler_call_details.method)

    async def catch_up(self) -> None:
        """Return when the calls that are in the queue now have had their turn.

        gRPC does not show its queue. So this calls a method that does not exist, which gRPC refuses
        once the call has reached the front of the queue.
        """
        channel = self._own_channel
        if channel is None or channel.credentials is not self._own():
            outdated = channel
            channel = NodeChannel(
                f"unix-abstract:{self.name}", self._own(), options=SESSION_OPTIONS
            )
            self._own_channel = channel
            if outdated is not None:
                await outdated.close()
        with suppress(ClusterError):
            await channel.call(_NO_METHOD, Empty(), timeout_s=LONGEST_WAIT_S)

    async def stop(self) -> None:
        """End all calls."""
        if self._own_channel is not None:
            await self._own_channel.close()
        await self.server.stop(_STOP_GRACE_S)

    def _fetch_configuration(self) -> grpc.ServerCertificateConfiguration | None:
        """Return a configuration that gRPC does not have yet, None if it has the newest.

        gRPC calls this before each handshake. It replaces its configuration by whatever is
        returned, while handshakes on other threads are about to use the old one, which sometimes
        crashes the process. So each configuration is returned once.
        """
        newest = self._configuration()
        former = self._fetched
        self._fetched = newest
        return None if newest is former else newest
