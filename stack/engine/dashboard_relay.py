"""Serves the dashboard to a browser of this user, and relays its requests to the API.

A browser can reach neither a unix socket nor a host behind SSH. `DashboardRelay` therefore listens
on this machine's loopback address, and forwards each request with this user's rights. Other users
of the machine, and other pages in the same browser, can reach that address too. These rules keep
them out:

- The printed URL contains a one-time token, which the browser exchanges for a cookie.
- A connection must belong to this user, according to the kernel. The cookie alone is not enough,
  because a browser also sends it to other ports of this machine.
- The ``Host`` header must name this machine, which prevents DNS rebinding.
- A request must come from the dashboard's own page, as the browser reports in ``Sec-Fetch-Site``
  and ``Origin``.
- A request that changes something must carry a CSRF token, which only the dashboard can read.

Responses are forwarded as they arrive, so that events and logs can be followed. Only the page's own
files are fetched ahead and together, as a browser would take a round trip for every six of them.
"""

import hmac
import html
import json
import os
import re
import secrets
import select
import socket
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from http import HTTPStatus
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import parse_qs, urlsplit

from stack.engine.connection import Connection
from stack.engine.http_connection import HttpError, Message, Response, exchange, exchange_all
from stack.engine.http_server import HttpHandler, HttpServer
from stack.engine.transport import open_socket
from stack.engine_api.cookies import cookie_value
from stack.engine_api.well_known import CSRF_HEADER, PAGE_HEADER
from stack.errors import StackError, reason_of

_LOCAL_NAMES: Final = ("127.0.0.1", "localhost", "::1")
_TIMEOUT_S: Final = 60.0
_PAGE: Final = "/ui/"
_SESSION: Final = "/ui/session"
_NAMED_FILE: Final = re.compile(r'(?:href|src)="(\w[\w/-]*\.\w+)"')
_SPARE_CONNECTIONS: Final = 3
"""With the page's own connection, they serve the requests that the first view sends at once."""

_PRESENT_S: Final = 2.0
"""A manager that has responded so recently is not pinged before another connection is opened."""

_MAX_BODY_BYTES: Final = 16 * 1024 * 1024
_SECRET_BYTES: Final = 32
_ONE_TIME_TOKEN_BYTES: Final = 24
"""Shorter than the other secrets, because people may have to copy the URL."""

_COOKIE_SUFFIX_BYTES: Final = 4
"""Each relay's cookie has its own name, as browsers share cookies between the ports of a host."""

_FORWARDED_HEADERS: Final = ("accept", "accept-encoding", "content-type", "if-none-match")
_DROPPED_HEADERS: Final = ("connection", "keep-alive", "set-cookie", "transfer-encoding")
_JSON: Final = {"Content-Type": "application/json", "Cache-Control": "no-store"}
_HTML: Final = {
    "Content-Type": "text/html; charset=utf-8",
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",
    "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
}
_REFUSAL: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="color-scheme" content="light dark">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Stackyard</title><h1>The dashboard cannot be opened</h1><p>{message}</p>
"""
_ENTRANCE: Final = """<!doctype html>
<meta charset="utf-8"><meta http-equiv="refresh" content="0;url=/ui/">
<title>Stackyard</title><p><a href="/ui/">Open the dashboard</a></p>
"""
"""The page that leads to the dashboard. After a redirect, browsers would not send the strict cookie
if the link was on another site, such as a terminal that is a web page itself.
"""


class DashboardRelay(HttpServer):
    """A server for one browser user on 127.0.0.1; `serve_forever` answers requests."""

    def __init__(self, client: Connection, port: int = 0) -> None:
        """Listen on a port, by default a free one, for requests to the API of `client`.

        Raises:
            OSError: the port is taken.
        """
        self.upstream = _Upstream(client)
        self.cookie_name = f"stackyard-{secrets.token_hex(_COOKIE_SUFFIX_BYTES)}"
        self.cookie = secrets.token_urlsafe(_SECRET_BYTES)
        self.csrf_token = secrets.token_urlsafe(_SECRET_BYTES)
        self.users = _own_users()
        self._one_time_token = secrets.token_urlsafe(_ONE_TIME_TOKEN_BYTES)
        self._lock = threading.Lock()
        super().__init__(("127.0.0.1", port), _Handler)

    @property
    def url(self) -> str:
        """The address to open, with the one-time token."""
        return f"http://127.0.0.1:{self.server_port}/ui/?key={self._one_time_token}"

    def admits(self, token: str) -> bool:
        """Whether this is the one-time token of `url`; if so, it is no longer valid afterwards."""
        with self._lock:
            expected = self._one_time_token
            if not expected or not hmac.compare_digest(token.encode(), expected.encode()):
                return False
            self._one_time_token = ""
            return True

    def server_close(self) -> None:
        """Stop listening, and close the connections to the API."""
        super().server_close()
        self.upstream.close()


def _own_users() -> frozenset[int]:
    """Return root, the user of this process, and who logged in before ``sudo`` or ``su``."""
    found = {0, os.getuid()}
    with suppress(OSError, ValueError):
        found.add(int(Path("/proc/self/loginuid").read_text()))
    with suppress(KeyError, ValueError):  # the kernel may not keep the one above
        found.add(int(os.environ["SUDO_UID"]))
    return frozenset(found)


def _user_behind(port: int, own_port: int) -> int | None:
    """Return the user whose socket at `port` is connected to ours, None if Linux does not say."""
    local_end = f":{port:04X}"
    remote_end = f":{own_port:04X}"
    with suppress(OSError), Path("/proc/net/tcp").open() as table:
        for line in table:
            _, local, remote, _state, _queues, _timer, _retransmits, uid, *_ = line.split()
            if local.endswith(local_end) and remote.endswith(remote_end):
                return int(uid)
    return None


class _File(NamedTuple):
    """The response for a file of the dashboard."""

    headers: Mapping[str, str]
    content: bytes


class _Upstream:
    """Connections to the API; idle ones are used again."""

    def __init__(self, client: Connection) -> None:
        self.client = client
        self._headers = {**client.endpoint.headers, PAGE_HEADER: "1"}
        self._idle: list[socket.socket] = []
        self._taking = threading.Lock()
        self._present_until_s = 0.0
        self._files: dict[str, _File] = {}  # by their paths
        if opened := client.take_socket():
            self._idle.append(opened)

    def request(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes
    ) -> tuple[Response, socket.socket]:
        """Send a request; returns the head of its response, and the connection for `take_back`.

        Raises:
            OSError: the connection failed.
            HttpError: the response is invalid.
            StackError: no manager can be reached.
        """
        opened = self._take()
        opened.settimeout(_TIMEOUT_S)  # a stream before may have had none
        payload = None if method == "GET" else body
        response = exchange(opened, method, target, {**self._headers, **headers}, payload)
        self._present_until_s = time.monotonic() + _PRESENT_S
        return response, opened

    def fetch_page(self, encodings: str) -> None:
        """Fetch the page, and then all files that it names in one round trip, for `take_file`.

        What fails here is left to the browser's own request, which reports it.
        """
        self._files = {}
        with suppress(HttpError, OSError, StackError):
            self._fetch_files([_PAGE], "identity")
            page = self._files.get(_PAGE)
            names = _NAMED_FILE.findall(page.content.decode(errors="replace")) if page else []
            if names:
                self._open_spare_connections()
                self._fetch_files([_PAGE + name for name in names], encodings)

    def take_file(self, path: str) -> _File | None:
        """Return a file of `fetch_page`. It serves once, so no copy outlasts an upgrade."""
        return self._files.pop(path, None)

    def take_back(self, response: Response, opened: socket.socket) -> None:
        """Keep the connection of a response that was read to its end, or close it."""
        if response.is_kept_open:
            self._idle.append(opened)
        else:
            opened.close()

    def close(self) -> None:
        """Close the idle connections."""
        self.client.close()
        with suppress(IndexError):
            while True:
                self._idle.pop().close()

    def _fetch_files(self, paths: Sequence[str], encodings: str) -> None:
        headers = {**self._headers, "Accept-Encoding": encodings}
        messages = [Message("GET", path, headers, None) for path in paths]
        with ExitStack() as unfinished:
            opened = unfinished.enter_context(self._take())
            opened.settimeout(_TIMEOUT_S)
            answers = list(exchange_all(opened, messages))
            unfinished.pop_all()
        self._present_until_s = time.monotonic() + _PRESENT_S
        for path, (response, content) in zip(paths, answers, strict=False):
            if response.status == HTTPStatus.OK:
                self._files[path] = _File(_kept_headers(response), content)
        last, _ = answers[-1]
        self.take_back(last, opened)

    def _open_spare_connections(self) -> None:
        """Begin to open connections, which takes two round trips, while the files arrive."""

        def open_one() -> None:
            with suppress(HttpError, OSError, StackError), ExitStack() as unfinished:
                opened = unfinished.enter_context(open_socket(self.client.endpoint))
                # After a response, ssh has its session and TLS has nothing left to read.
                response = exchange(opened, "GET", "/_ping", self._headers, None)
                response.read()
                unfinished.pop_all()
                self.take_back(response, opened)

        for _ in range(_SPARE_CONNECTIONS + 1 - len(self._idle)):
            threading.Thread(target=open_one, daemon=True).start()

    def _take(self) -> socket.socket:
        with self._taking:
            while self._idle:
                opened = self._idle.pop()
                if not _has_ended(opened):
                    return opened
                opened.close()
            endpoint = self.client.endpoint
            has_choice = endpoint.scheme == "ssh" or bool(endpoint.managers)
            if has_choice and time.monotonic() > self._present_until_s:
                self.client.request("GET", "/_ping", newest=True)  # chooses a manager that is there
                self._present_until_s = time.monotonic() + _PRESENT_S
                if pinged := self.client.take_socket():
                    return pinged
        return open_socket(self.client.endpoint)


def _kept_headers(response: Response) -> dict[str, str]:
    return {name: text for name, text in response.headers.items() if name not in _DROPPED_HEADERS}


def _has_ended(idle: socket.socket) -> bool:
    """Whether the server has closed an idle connection, which makes it readable."""
    return bool(select.select([idle], [], [], 0)[0])


@contextmanager
def _ended_with(browser: socket.socket, opened: socket.socket) -> Iterator[None]:
    """End the connection `opened` when the browser disconnects.

    A stream such as that of events may be silent for hours, so nothing else would notice.
    """
    is_done = threading.Event()

    def wait() -> None:
        with suppress(OSError):
            if not browser.recv(1, socket.MSG_PEEK) and not is_done.is_set():
                # not the method of a TLS socket, which another thread is reading
                socket.socket.shutdown(opened, socket.SHUT_RDWR)

    threading.Thread(target=wait, daemon=True).start()
    try:
        yield
    finally:
        is_done.set()


class _Handler(HttpHandler):
    """Answers the requests of one connection."""

    server: DashboardRelay

    def answer(self) -> None:
        """Relay a request of the dashboard, and refuse any other."""
        if self._is_of_another_user:
            return self._refuse(
                HTTPStatus.FORBIDDEN,
                "'stack dashboard' serves only browsers of the user who runs it",
            )
        body = self._read_body()
        if body is None:
            wanted = f"a Content-Length of at most {_MAX_BODY_BYTES >> 20} MiB"
            return self._refuse(HTTPStatus.BAD_REQUEST, f"the request's body needs {wanted}")
        if self.method == "HEAD":
            return self._refuse(HTTPStatus.METHOD_NOT_ALLOWED, "use GET")
        address = urlsplit(self.target)
        if not self.target.startswith("/") or address.netloc:
            return self._refuse(HTTPStatus.BAD_REQUEST, "invalid path")
        if urlsplit(f"//{self.headers.get('host', '')}").hostname not in _LOCAL_NAMES:
            return self._refuse(
                HTTPStatus.FORBIDDEN,
                "open the dashboard at 127.0.0.1 or localhost, not by another name",
            )
        token = parse_qs(address.query).get("key", [""])[0] if address.path == _PAGE else ""
        if token and self.method == "GET" and self.server.admits(token):
            return self._send_cookie()
        if (problem := self._problem()) is not None:
            return self._refuse(*problem)
        if address.path == "/":
            return self._send(HTTPStatus.FOUND, {"Location": _PAGE}, b"")
        if address.path == _SESSION and self.method != "GET":
            return self._refuse(
                HTTPStatus.BAD_REQUEST,
                "the dashboard was opened by 'stack dashboard': end that to sign out",
            )
        return self._relay(body)

    @cached_property
    def _is_of_another_user(self) -> bool:
        """Whether another user has opened this connection; cached, as the kernel's list is long."""
        uid = _user_behind(self.client_address[1], self.server.server_port)
        return uid is not None and uid not in self.server.users

    def _read_body(self) -> bytes | None:
        """Return the body of the request, None if its length is unknown or too great."""
        length = int(self.headers.get("content-length", "0"))
        if "transfer-encoding" in self.headers or length > _MAX_BODY_BYTES:
            return None
        return b"".join(self.body())

    def _problem(self) -> tuple[HTTPStatus, str] | None:
        """Return why a request is refused, None if it comes from the dashboard."""
        if not self._has_cookie():
            return HTTPStatus.UNAUTHORIZED, (
                "this browser has no access: open the address that 'stack dashboard' printed, "
                "which works once, or run 'stack dashboard' again"
            )
        site = self.headers.get("sec-fetch-site", "same-origin")
        origin = self.headers.get("origin")
        is_foreign = origin is not None and urlsplit(origin).netloc != self.headers["host"]
        if site not in {"same-origin", "none"} or is_foreign:
            return HTTPStatus.FORBIDDEN, "the request comes from another page"
        if self.method == "GET":
            return None
        given = self.headers.get(CSRF_HEADER.lower(), "")
        if not hmac.compare_digest(given.encode(), self.server.csrf_token.encode()):
            return HTTPStatus.FORBIDDEN, f"{CSRF_HEADER}: is missing or wrong: reload the page"
        return None

    def _has_cookie(self) -> bool:
        given = cookie_value(self.headers.get("cookie", ""), self.server.cookie_name)
        return hmac.compare_digest(given.encode(), self.server.cookie.encode())

    def _send_cookie(self) -> None:
        cookie = (
            f"{self.server.cookie_name}={self.server.cookie}; Path=/; HttpOnly; SameSite=Strict"
        )
        self._send(HTTPStatus.OK, {**_HTML, "Set-Cookie": cookie}, _ENTRANCE.encode())

    def _relay(self, body: bytes) -> None:
        """Send the request to the API, and its response to the browser."""
        upstream = self.server.upstream
        if self.method == "GET":
            if self.target == _PAGE:
                upstream.fetch_page(self.headers.get("accept-encoding", "identity"))
            if file := upstream.take_file(self.target):
                return self.respond(HTTPStatus.OK, file.headers, [file.content])
        headers = {name: text for name, text in self.headers.items() if name in _FORWARDED_HEADERS}
        try:
            response, opened = upstream.request(self.method, self.target, headers, body)
        except (HttpError, OSError, StackError) as error:
            where = upstream.client.endpoint.url
            return self._refuse(HTTPStatus.BAD_GATEWAY, f"cannot reach {where}: {reason_of(error)}")
        try:
            if response.status == HTTPStatus.UNAUTHORIZED:  # a reload would show its JSON
                message = "the managers no longer accept the token of 'stack dashboard'"
                way_out = "ask an administrator for a new one, and run the command again"
                return self._refuse(HTTPStatus.UNAUTHORIZED, f"{message}: {way_out}")
            if urlsplit(self.target).path == _SESSION:
                return self._send_session(response)
            return self._pass_on(response, opened)
        finally:
            upstream.take_back(response, opened)

    def _send_session(self, response: Response) -> None:
        """Send what the API says of the dashboard's session, which is that of this relay."""
        content = response.read()
        if response.status == HTTPStatus.OK:
            user = json.loads(content)
            content = json.dumps({**user, "CsrfToken": self.server.csrf_token}).encode()
        self._send(HTTPStatus(response.status), _JSON, content)

    def _pass_on(self, response: Response, opened: socket.socket) -> None:
        """Send a response as it arrives."""
        headers = _kept_headers(response)
        is_empty = response.status in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
        if is_empty or "content-length" in headers:
            return self.respond(response.status, headers, response.chunks())
        opened.settimeout(None)
        with _ended_with(self.request, opened):
            return self.respond(response.status, headers, response.chunks())

    def _refuse(self, status: HTTPStatus, message: str) -> None:
        if "text/html" in self.headers.get("accept", ""):  # a person reads it
            self._send(status, _HTML, _REFUSAL.format(message=html.escape(message)).encode())
        else:
            self._send(status, _JSON, json.dumps({"message": message}).encode())

    def _send(self, status: HTTPStatus, headers: Mapping[str, str], content: bytes) -> None:
        self.respond(status, {**headers, "Content-Length": str(len(content))}, [content])
