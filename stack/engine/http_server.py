"""Serves HTTP/1.1 to programs on this machine, with a thread for each connection.

The relays for the dashboard and for pushes build on it. Both pass bodies on as they arrive, and
`http.server` neither reads nor writes bodies in chunks. h11 does, by way of
`stack.engine.http_connection`.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from http import HTTPStatus
from socket import socket
from socketserver import BaseRequestHandler, ThreadingTCPServer

import h11

from stack.engine.http_connection import (
    MAX_HEAD_BYTES,
    HttpError,
    decoded_headers,
    encoded_headers,
    is_complete,
    next_event,
    receive_body,
    send_body,
)


class HttpServer(ThreadingTCPServer):
    """A server whose connections do not delay the end of the command."""

    allow_reuse_address = True
    daemon_threads = True

    @property
    def server_port(self) -> int:
        """The port at which it listens."""
        return int(self.server_address[1])

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore clients that hang up: the terminal belongs to the command."""


class HttpHandler(BaseRequestHandler, ABC):
    """Answers the requests of one connection.

    `method`, `target` and `headers`, which have lower-case names, are those of the present request.
    """

    request: socket
    method = ""

    @abstractmethod
    def answer(self) -> None:
        """Call `respond` once. The connection ends afterwards unless the `body` has been read."""

    def handle(self) -> None:
        """Answer one request after the other, and invalid ones with status 400."""
        self._protocol = h11.Connection(h11.SERVER, MAX_HEAD_BYTES)
        try:
            while isinstance(head := next_event(self._protocol, self.request), h11.Request):
                self.method = head.method.decode()
                self.target = head.target.decode()
                self.headers = decoded_headers(head.headers)
                self.answer()
                if not is_complete(self._protocol):
                    return
                self._protocol.start_next_cycle()
        except HttpError:
            # Once a response has begun, only the end of the connection can tell of a failure.
            may_respond = self._protocol.our_state in (h11.IDLE, h11.SEND_RESPONSE)
            if may_respond and self._protocol.their_state is h11.ERROR:
                self.respond(HTTPStatus.BAD_REQUEST, {"Connection": "close"})

    def body(self) -> Iterator[bytes]:
        """Iterate over the rest of the request's body."""
        if self._protocol.they_are_waiting_for_100_continue:
            go_on = h11.InformationalResponse(status_code=HTTPStatus.CONTINUE, headers=[])
            self.request.sendall(self._protocol.send(go_on))
        return receive_body(self._protocol, self.request)

    def respond(
        self, status: int, headers: Mapping[str, str], chunks: Iterable[bytes] = ()
    ) -> None:
        """Send a response, and each part of its body as it comes."""
        reason = HTTPStatus(status).phrase if status in HTTPStatus else ""
        head = h11.Response(status_code=status, reason=reason, headers=encoded_headers(headers))
        self.request.sendall(self._protocol.send(head))
        send_body(self._protocol, self.request, () if self.method == "HEAD" else chunks)
