"""Sends the requests of the library `acme`, for the module `acme` and in threads.

The library signs requests and keeps their nonces. This module adds the roots to trust, the pause
that a server asks for, repetitions, and cancellation.
"""

import asyncio
import ssl
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from http import HTTPStatus
from threading import Event, Thread
from typing import Any, Final

import josepy
import requests
from acme import client, messages
from requests.adapters import HTTPAdapter

from cluster.errors import Unavailable
from cluster.features.proxy.attempts import MAX_RETRY_AFTER_S
from cluster.system.outside_tls import client_context

_NONCE_RETRIES: Final = 10  # a server may reject any nonce, and the library tries only two
_REPEAT_PAUSES_S: Final = (0.5, 1, 2, 4)  # all other domains wait meanwhile
_MAX_REPEAT_PAUSE_S: Final = 10  # a server that asks for more gets a later order instead
_SILENCE_S: Final = 30  # leaves an order the time to repeat a request


class Interrupted(Unavailable):
    """A request has got no response or an error of the server, so it may succeed if repeated."""


class Transport(HTTPAdapter):
    """The connections to a server; `retry_after_s` is the pause that its last response asks for."""

    def __init__(self, roots: str) -> None:
        super().__init__()
        self._tls = client_context(roots)
        self.closed = Event()
        self.retry_after_s = 0

    def close(self) -> None:
        """Close the connections, and refuse further requests of a thread that still runs."""
        self.closed.set()
        super().close()

    def build_connection_pool_key_attributes(self, *args: Any, **kwargs: Any) -> tuple[Any, Any]:
        """Return the server's address, and our settings of TLS in place of those of `requests`."""
        address, _ = super().build_connection_pool_key_attributes(*args, **kwargs)
        return address, {"ssl_context": self._tls}

    def cert_verify(self, *args: Any, **kwargs: Any) -> None:
        """Add nothing to the trusted roots, to which `requests` would add all public ones."""

    def send(
        self, request: requests.PreparedRequest, *args: Any, **kwargs: Any
    ) -> requests.Response:
        """Return a response that is no error.

        Raises:
            messages.Error: the server refuses the request.
            Interrupted: the server or the way to it has failed.
            Unavailable: the server's certificate is not trusted, or the transport is closed.
        """
        if self.closed.is_set():
            raise Unavailable("nobody waits for the response any more")
        self.retry_after_s = 0
        try:
            response = super().send(request, *args, **kwargs)
            body = response.content
        except requests.RequestException as error:
            cause = _first_cause(error)
            kind = Unavailable if isinstance(cause, ssl.SSLCertVerificationError) else Interrupted
            raise kind(f"cannot reach {request.url}: {cause}") from None
        wait = response.headers.get("Retry-After", "")
        self.retry_after_s = min(int(wait), MAX_RETRY_AFTER_S) if wait.isdecimal() else 0
        if response.ok:
            return response
        is_problem = body and "json" in response.headers.get("Content-Type", "")
        problem = response.json() if is_problem else {}
        text = problem.get("detail") or f"{request.url} responds with status {response.status_code}"
        if response.status_code >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise Interrupted(text)
        raise messages.Error.from_json({"type": problem.get("type", ""), "detail": text})


class Network(client.ClientNetwork):
    """Repeats signed requests after a passing failure.

    Otherwise an order could lose a certificate that has been issued, and that counts towards the
    server's limits.
    """

    def __init__(self, transport: Transport, key: josepy.JWK | None) -> None:
        super().__init__(key, alg=josepy.ES256, user_agent="stackyard", timeout=_SILENCE_S)
        self._transport = transport
        self.session.headers["Connection"] = "close"  # urllib3 leaves idle ones to the collector
        self.session.mount("http://", transport)
        self.session.mount("https://", transport)

    def post(self, *args: Any, **kwargs: Any) -> requests.Response:
        """Send a signed request; raises as `Transport.send`."""
        request = partial(super().post, *args, **kwargs)
        for _ in range(_NONCE_RETRIES):
            try:
                return self.repeated(request)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return self.repeated(request)

    def repeated[T](self, request: Callable[[], T]) -> T:
        """Make a request, and repeat it while it is interrupted."""
        for pause_s in _REPEAT_PAUSES_S:
            try:
                return request()
            except Interrupted:
                if self._transport.retry_after_s > _MAX_REPEAT_PAUSE_S:
                    raise
            self._transport.closed.wait(max(pause_s, self._transport.retry_after_s))
        return request()


async def in_thread[T](work: Callable[..., T], *args: object) -> T:
    """Call `work` in a thread of its own, as the daemon's exit would wait for one of a pool."""
    outcome = Future[T]()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(work(*args))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            outcome.set_exception(error)

    Thread(target=run, name="acme", daemon=True).start()
    return await asyncio.wrap_future(outcome)


def _first_cause(error: BaseException) -> BaseException:
    """Return the error that the libraries have wrapped in their own, which say little."""
    cause = error.__cause__ or error.__context__
    return _first_cause(cause) if cause else error
