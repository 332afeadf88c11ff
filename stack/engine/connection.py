"""Keeps a connection to an Engine API over a unix socket, TCP, TLS or SSH.

It negotiates the API version, refuses a server that is too old, and raises the errors of
`stack.errors` for error responses. The docker SDK is not used because importing it takes a third
of a second.

Reads, and writes that say so, are repeated when an election cuts them off (`Connection.repeated`).
Requests that do not depend on each other share a round trip (`Connection.reading_ahead`).
"""

import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from datetime import datetime
from http import HTTPStatus
from socket import socket
from threading import RLock
from typing import Any, Self
from urllib.parse import urlencode
lazy import copy

from stack.engine.early_responses import Answer, EarlyResponses, Request
from stack.engine.endpoint import (
    DOCKER_SOCKET,
    GET_A_CLUSTER,
    STACKD_SOCKET,
    Endpoint,
    find_endpoint,
)
from stack.engine.http_connection import HttpError, Message, Response, exchange, exchange_all
from stack.engine.messages import decoded_body, encoded_body, error_of, request_target
from stack.engine.transport import TIMEOUT_S, open_socket
from stack.engine_api.losses import NO_CONSENT
from stack.engine_api.releases import BY_WAY_OF_OLDEST, RELEASE_HEADER, is_too_old, too_old
from stack.errors import (
    CutOff,
    EngineError,
    EngineUnreachable,
    LateResponse,
    NotFound,
    ServerTooOld,
    StackError,
    Unavailable,
    reason_of,
)
lazy from stack.engine.raw_stream import RawStream, open_stream  # few commands need it

NEWEST_API = (1, 50)

_NEWEST_PREFIX = f"/v{NEWEST_API[0]}.{NEWEST_API[1]}"
_PING = Request("GET", "/_ping", is_versioned=False)

_MAX_PIPELINED_OF_0_7 = 30
"""stackd 0.7 may never answer further requests that have arrived together with so many."""

OUTAGE_S = TIMEOUT_S
"""A manager that restarts is back within this time. A request that has timed out has used it up."""

_REPEAT_AFTER_S = 0.25  # a fraction of an election

_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")


class _Late(TimeoutError):
    """A server that has responded before does not respond in time."""


class _Noted(BaseException):
    """Ends a call of `Connection.reading_ahead` at its first request; no handler may catch it."""

    def __init__(self, request: Request) -> None:
        self.request = request


class Connection:
    """Sends the requests of a command on one connection, also those of several threads."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self._prefix = ""
        self._offered_version: str | None = None  # the newest version in the server's last response
        self._date = ""  # of the server's last response
        self._date_at_s = 0.0  # when that arrived, by this process's monotonic clock
        self._may_be_older = False  # the last ping was answered by a cluster that named no release
        self._socket: socket | None = None
        self._lock = RLock()
        self._early = EarlyResponses()
        self._is_noting = False  # requests are noted for `reading_ahead`, and not sent
        self.default_headers: Mapping[str, str] = {}
        self.consent = NO_CONSENT  # goes with every change by `request`
        self.timeout_s = TIMEOUT_S  # for the response to a `request`
        self.is_pinned = False  # the command is about this node: no other manager may stand in
        self.is_patient = False  # also waits for a manager that restarts; see `repeated`
        self._outage_ends_s = 0.0  # when to give up on the present outage; 0 if there is none
        self._has_served = False  # a request of this command has reached a working manager

    @classmethod
    def at(cls, host: str | None, token: str = "", context: str = "") -> Self:
        """Connect to the endpoint that `host`, `context` or the environment names.

        `token` overrides STACK_TOKEN.
        """
        more = {"STACK_TOKEN": token} if token else {}
        return cls(find_endpoint(host, {**os.environ, **more}, context))

    def another(self) -> Self:
        """Return a new connection to the same endpoint."""
        other = copy.copy(self)
        other.default_headers = {}
        other.timeout_s = TIMEOUT_S
        other._socket = None  # noqa: SLF001
        other._lock = RLock()  # noqa: SLF001
        other._early = EarlyResponses(self._early)  # noqa: SLF001
        return other

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the socket; the next request opens a new one."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def now_s(self) -> float:
        """Return the server's Unix time from its last Date header; up to a second too early.

        Times of the API are compared with this one: the clock of this machine may differ.
        """
        if not self._date_at_s:
            self.request("GET", "/_ping", newest=True)
        try:
            sent_at_s = _unix_time(self._date)
        except ValueError:  # the server sends no time: this machine's has to do
            return time.time()  # noqa: TID251
        return sent_at_s + time.monotonic() - self._date_at_s

    def request(
        self,
        method: str,
        path: str,
        query: Mapping[str, object] | None = None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
        *,
        newest: bool = False,
        is_repeatable: bool = False,
        changes_nothing: bool = False,
    ) -> Any:
        """Send a request.

        Args:
            method: GET, POST or DELETE.
            path: without version prefix, such as "/services/create".
            query: parameters; dicts are encoded as JSON, None values omitted.
            body: bytes, or a value that is encoded as JSON.
            headers: additional headers.
            newest: use the server's newest API version, even if it is unknown here.
            is_repeatable: a second such request does no harm, as with any GET.
            changes_nothing: what was read ahead stays true, as after any GET.

        Returns:
            The decoded JSON of the response, its bytes if it is binary, or None if it has no body.

        Raises:
            EngineError: the server returned an error; see `stack.errors` for the subclasses.
            EngineUnreachable: there was no response.
        """
        target = request_target(path, query)
        if method != "GET" and self.consent != NO_CONSENT:
            target += ("&" if "?" in target else "?") + urlencode(self.consent.as_query())
        own_headers, payload = encoded_body(method, body, headers)
        is_read = changes_nothing or method == "GET"
        request = Request(method, target, payload, tuple(own_headers.items()), not newest, is_read)

        def attempt() -> Any:
            with self._lock, self._early.announcing([request] if is_read else ()):
                return self._attempt(request)

        with self._lock:  # another thread may be noting its requests
            if self._is_noting:
                assert is_read or is_repeatable, "a response that comes ahead may be lost"
                raise _Noted(request)
        return self.repeated(attempt) if is_read or is_repeatable else attempt()

    def reading_ahead(self, *calls: Callable[[], object]) -> AbstractContextManager[None]:
        """Announce the first request of each call, so that all share a round trip, in this order.

        They are sent with the next read that needs the server. Within the context, the same
        requests get those responses, errors included. So the code in it makes its calls as always,
        and is only faster. It must not poll without `forget_reads`.

        Each call is ended at its first request, so it must do nothing else before that. The request
        may be a change that is repeatable, and the code in the context must then make it too. Any
        change outdates what was read before it.
        """
        requests = [request for call in calls for request in self._first_request_of(call)]
        return self._early.announcing(requests)

    def read_ahead(self, *calls: Callable[[], object]) -> None:
        """Announce further reads for the outermost context of `reading_ahead`, if one is open."""
        requests = [request for call in calls for request in self._first_request_of(call)]
        assert all(request.changes_nothing for request in requests)
        self._early.announce(requests)

    def forget_reads(self) -> None:
        """Have further requests sent, although their responses were read ahead."""
        self._early.outdate_reads()

    def _first_request_of(self, call: Callable[[], object]) -> list[Request]:
        with self._lock:
            self._is_noting = True
            try:
                with suppress(StackError):  # the call raises that again when it is made
                    call()
            except _Noted as noted:
                return [noted.request]
            finally:
                self._is_noting = False
        return []

    def _keep(self, requests: Sequence[Request], prefix: str) -> None:
        """Send requests together, and keep the responses that their version has not spoiled."""
        for request, answer in zip(requests, self._exchange(requests, prefix), strict=False):
            is_of_other_version = request.is_versioned and prefix != self._offered_prefix()
            if answer.status != HTTPStatus.BAD_REQUEST or not is_of_other_version:
                self._early.add(request, answer)

    def repeated[T](self, attempt: Callable[[], T]) -> T:
        """Call `attempt` again while elections cut its requests off, for up to `OUTAGE_S`.

        A client that `is_patient` also outlasts the loss of a manager that has responded before,
        and the time without a leader that follows. The requests of one outage share the limit.
        """
        is_announced = False
        while True:
            began_s = time.monotonic()
            try:
                result = attempt()
            except (Unavailable, EngineUnreachable) as error:
                if not self._may_pass(error):
                    raise
                self._outage_ends_s = self._outage_ends_s or began_s + OUTAGE_S
                if time.monotonic() >= self._outage_ends_s:
                    raise
                if not is_announced and not isinstance(error, CutOff):
                    sys.stderr.write("Waiting for the managers to respond again...\n")
                    is_announced = True
                time.sleep(_REPEAT_AFTER_S)
            except EngineError:
                self._note_response()
                raise
            else:
                self._note_response()
                return result

    def _note_response(self) -> None:
        self._has_served = True
        self._outage_ends_s = 0.0

    def _may_pass(self, error: Unavailable | EngineUnreachable) -> bool:
        if isinstance(error, CutOff):
            return True
        if isinstance(error, EngineUnreachable):  # else the daemon is stopped, or the wrong one
            return self.is_patient and self._has_served
        return self.is_patient and bool(self._outage_ends_s)  # else it has another cause

    def _attempt(self, request: Request) -> Any:
        """Send a `request` once, unless its response is there."""
        if request.is_versioned:
            self._version()
        due = self._early.take_due(request) if self._prefix else []
        if due:
            self._keep(due, self._prefix)
        return self._result(request)

    def _result(self, request: Request) -> Any:
        """Return what the response to a request says; the version must be negotiated."""
        answer = self._early.take(request)
        if answer is None:
            version = self._prefix
            (answer,) = self._exchange([request], version)
            if request.is_versioned and self._adopt_offered_version(version, answer.status):
                (answer,) = self._exchange([request], self._prefix)
        if answer.status >= HTTPStatus.BAD_REQUEST:
            raise error_of(answer.status, answer.data)
        return decoded_body(answer.content_type, answer.data)

    def stream(
        self,
        path: str,
        query: Mapping[str, object] | None = None,
        headers: Mapping[str, str] | None = None,
        *,
        method: str = "GET",
        timeout_s: float | None = None,
    ) -> Iterator[bytes]:
        """Send a request as `responding` does, and iterate over the response as it arrives.

        `timeout_s` is the timeout for the next bytes, None for no limit; the rest is as for
        `request`.

        Raises:
            EngineError: the server returned an error; see `stack.errors` for the subclasses.
            EngineUnreachable: there was no response, or it was interrupted.
        """
        with self.responding(method, path, query, headers, timeout_s=timeout_s) as response:
            yield from response.chunks()

    @contextmanager
    def responding(
        self,
        method: str,
        path: str,
        query: Mapping[str, object] | None = None,
        headers: Mapping[str, str] | None = None,
        *,
        timeout_s: float | None = None,
    ) -> Iterator[Response]:
        """Send a request, and yield a response whose body is still to be read; see `stream`.

        A read borrows the open socket, as a new one costs round trips, and with SSH a process on
        the server. Requests open another socket until the body has been read to its end.
        """
        target = request_target(path, query)
        self.forget_reads()  # time passes, and the request may be a change
        try:
            opened, response = self._open_response(method, target, headers)
            try:
                if response.status >= HTTPStatus.BAD_REQUEST:
                    raise error_of(response.status, response.read())
                opened.settimeout(timeout_s)
                yield response
            finally:
                self._return_socket(opened, response)
        except (HttpError, OSError) as error:
            raise self._unreachable(error) from None

    def _open_response(
        self, method: str, target: str, headers: Mapping[str, str] | None
    ) -> tuple[socket, Response]:
        version = self._version()
        own_headers, _ = encoded_body(method, None, headers)
        all_headers = self._all_headers(own_headers)
        borrowed = self.take_socket() if method in {"GET", "HEAD"} else None
        opened = borrowed or open_socket(self.endpoint)
        try:
            response = exchange(opened, method, version + target, all_headers)
        except HttpError, OSError:
            if borrowed is None:
                raise
            return self._open_response(method, target, headers)  # the server had closed it
        self._offered_version = response.headers.get("api-version")
        if self._adopt_offered_version(version, response.status):
            opened.close()
            return self._open_response(method, target, headers)
        return opened, response

    def take_socket(self) -> socket | None:
        """Take the open socket away from the requests, if there is one."""
        with self._lock:
            opened = self._socket
            self._socket = None
        if opened is not None:
            opened.settimeout(TIMEOUT_S)
        return opened

    def _return_socket(self, opened: socket, response: Response) -> None:
        """Keep a socket for the next request if it is free and needed, or else close it."""
        if response.is_kept_open:
            with self._lock:
                if self._socket is None:
                    self._socket = opened
                    return
        opened.close()

    def _open_ahead(self) -> None:
        """Have ssh begin to open the session for a later request, while the command goes on."""
        with self._lock, suppress(OSError):  # that request reports it
            if self._socket is None and self.endpoint.scheme == "ssh":
                self._socket = open_socket(self.endpoint)

    def begin(
        self,
        method: str,
        path: str,
        query: Mapping[str, object] | None = None,
        body: object = None,
        *,
        chunks: Iterable[bytes] | None = None,
        upgrade: str = "",
        takes_socket: bool = False,
    ) -> tuple[Response, RawStream]:
        """Send a request on a new connection, and return once the head of the response is there.

        `chunks` is a tar archive in place of the body, which is sent as it comes, and `upgrade` the
        protocol that follows the response, such as "tcp". A caller that has just had a response
        `takes_socket` in place of a new connection, except with TLS, which a `RawStream` has to
        begin itself. The rest is as for `request`.
        """
        own_headers, payload = encoded_body(method, body)
        headers = self._all_headers(own_headers)
        self.forget_reads()  # time passes, and the request may be a change
        if upgrade:
            headers.update({"Connection": "Upgrade", "Upgrade": upgrade})
        if chunks is not None:
            headers["Content-Type"] = "application/x-tar"
        target = f"{self._version()}{request_target(path, query)}"
        try:
            taken = self.take_socket() if takes_socket and not self.endpoint.tls else None
            stream = open_stream(self.endpoint) if taken is None else RawStream(taken)
            if taken is not None and upgrade:  # the socket will not return
                self._open_ahead()
            response = exchange(stream, method, target, headers, payload, chunks)
            if response.status >= HTTPStatus.BAD_REQUEST:
                try:
                    raise error_of(response.status, response.read())
                finally:
                    stream.close()
        except (HttpError, OSError) as error:
            raise self._unreachable(error) from None
        return response, stream

    def _version(self) -> str:
        """Return the path prefix of the newest common API version; pings the server if unknown.

        Announced reads go with the ping in the newest version, which stackd serves on any engine.
        """
        if not self._prefix:
            with self._lock, self._early.announcing([_PING]):
                self.forget_reads()  # they may be of another server
                # Headers may have a login, which must wait until the server is known.
                first = self._early.first_reads()
                reads = (read for read in first if dict(read.headers).keys() <= {"Content-Type"})
                self._keep(list(dict.fromkeys([_PING, *reads])), _NEWEST_PREFIX)
                self._result(_PING)
            prefix = self._offered_prefix()
            if prefix and self._may_be_older:
                self._refuse_older_server(prefix)
            self._prefix = prefix
        if not self._prefix:
            raise EngineUnreachable(
                f"the server at {self.endpoint.url} is not an Engine API: set another address "
                "with -H or DOCKER_HOST"
            )
        return self._prefix

    def _offered_prefix(self) -> str:
        return _common_version(self._offered_version)

    def _refuse_older_server(self, prefix: str) -> None:
        """Refuse a stackd before the oldest release, which would ignore what it does not know.

        Raises:
            ServerTooOld: the server is one.
        """

        def read(path: str) -> Any:
            return self._result(Request("GET", prefix + path, is_versioned=False))

        components = read("/version").get("Components") or ()
        version = next((one["Version"] for one in components if one["Name"] == "stackd"), "")
        if not version:  # a Docker Engine, or the first release, which differs by its routes
            try:
                read("/stackyard/audit?limit=1")
            except NotFound:
                return
            except EngineError:
                pass
        if is_too_old(version):
            raise ServerTooOld(too_old(self.endpoint.url, version, BY_WAY_OF_OLDEST))

    def _adopt_offered_version(self, version: str, status: int) -> bool:
        """Switch to the server's current API version, if `version` may have caused a failure.

        Returns whether it switched, so that the request should be repeated. The server may have
        been upgraded or downgraded while the command runs.
        """
        current = self._offered_prefix()
        if status != HTTPStatus.BAD_REQUEST or not current or current == version:
            return False
        self._prefix = current
        return True

    def _exchange(self, requests: Sequence[Request], prefix: str) -> list[Answer]:
        """Send requests together, and return the responses to the first ones, at least one."""
        is_reused = self._socket is not None
        are_reads = all(request.changes_nothing for request in requests)
        answers: list[Answer] = []
        try:
            with self._lock:
                answers.extend(self._send(requests, prefix))
        except (HttpError, OSError) as error:
            is_late = isinstance(error, _Late)
            if answers and not is_late:  # the others are sent again when they are needed
                return answers
            if is_reused and are_reads:  # the server or a router may have ended an idle connection
                return self._exchange(requests, prefix)
            failure = self._late(requests[len(answers)]) if is_late else self._unreachable(error)
            if is_reused:
                failure.add_note("The request was not repeated, as it may have been carried out.")
            raise failure from None
        return answers

    def _send(self, requests: Sequence[Request], prefix: str) -> Iterator[Answer]:
        """Yield the responses; after one without a leader, each further one would take as long."""
        messages = [self._message(request, prefix) for request in requests]
        if not all(request.changes_nothing for request in requests):
            self.forget_reads()
        is_reusable = False
        number = 0
        try:
            if self._socket is None:
                self._socket = open_socket(self.endpoint)
            self._socket.settimeout(self.timeout_s)
            for response, data in self._responses(self._socket, messages):
                self._note_headers(requests[number], response.headers)
                number += 1
                is_reusable = number == len(requests) and response.is_kept_open
                yield Answer(response.status, response.headers.get("content-type", ""), data)
                if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
                    break
        except TimeoutError as error:
            if self._socket is None or not (self._prefix or number):
                raise
            raise _Late from error
        finally:
            if not is_reusable:
                self.close()  # the rest of the responses must not be read by the next request

    def _responses(
        self, opened: socket, messages: Sequence[Message]
    ) -> Iterator[tuple[Response, bytes]]:
        size = _MAX_PIPELINED_OF_0_7 if self._may_be_older else len(messages)
        for start in range(0, len(messages), size):
            group = messages[start : start + size]
            answered = 0
            for response, data in exchange_all(opened, group):
                answered += 1
                yield response, data
            if answered < len(group) or not response.is_kept_open:
                return

    def _message(self, request: Request, prefix: str) -> Message:
        target = prefix + request.target if request.is_versioned else request.target
        headers = self._all_headers(dict(request.headers))
        return Message(request.method, target, headers, request.payload)

    def _all_headers(self, own_headers: Mapping[str, str]) -> dict[str, str]:
        return {**self.endpoint.headers, **self.default_headers, **own_headers}

    def _note_headers(self, request: Request, headers: Mapping[str, str]) -> None:
        if request == _PING or "api-version" in headers:  # a streamed response names none
            self._offered_version = headers.get("api-version")
        self._date = headers.get("date", "")
        self._date_at_s = time.monotonic()
        if request == _PING:
            self._may_be_older = "swarm" in headers and RELEASE_HEADER.lower() not in headers

    def _late(self, request: Request) -> LateResponse:
        """Return the error for slow work, and forget the negotiated API version."""
        self._prefix = ""  # another server may answer next
        path = request.target.partition("?")[0]
        return LateResponse(
            f"{self.endpoint.url} has not finished {request.method} {path} within"
            f" {self.timeout_s:g} s, and may still be working on it: try again, or look for an"
            " overloaded node with `stack top`"
        )

    def _unreachable(self, error: Exception) -> EngineUnreachable:
        """Return the error for a failed connection, and forget the negotiated API version."""
        endpoint = self.endpoint
        reason = reason_of(error)
        self._prefix = ""  # another server may answer next
        if endpoint.scheme == "ssh" or endpoint.managers:
            return EngineUnreachable(f"cannot connect to {endpoint.url}: {reason}")
        if endpoint.scheme == "unix" and isinstance(error, PermissionError):
            hint = "only root and the socket's group have access: try sudo"
        elif endpoint.address == STACKD_SOCKET:
            hint = f"is stackd running? The Docker Engine itself is at -H unix://{DOCKER_SOCKET}"
        elif endpoint.address == DOCKER_SOCKET:  # the last resort if no server was chosen
            hint = f"no cluster was found: {GET_A_CLUSTER}"
        else:
            hint = "is stackd running? Set another address with -H or DOCKER_HOST"
        return EngineUnreachable(f"cannot connect to {endpoint.url}: {reason} ({hint})")


def _unix_time(date: str) -> float:
    """Convert a Date header, such as "Sun, 06 Nov 1994 08:49:37 GMT", or raise `ValueError`.

    Importing the standard library's parser would make ``stack ps`` a sixth slower.
    """
    _weekday, day, month, year, clock, _zone = date.split()
    month_number = _MONTHS.index(month) + 1
    return datetime.fromisoformat(f"{year}-{month_number:02}-{day}T{clock}Z").timestamp()


def _common_version(offered: str | None) -> str:
    try:
        major, minor = (int(part) for part in (offered or "").split("."))
    except ValueError:
        return ""
    major, minor = min((major, minor), NEWEST_API)
    return f"/v{major}.{minor}"
