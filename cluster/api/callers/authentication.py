"""Identifies a request's caller by its connection, and slows clients that fail to authenticate.

It also reads the token from the header or the dashboard's cookie; `request_handler` verifies it.
A client on the unix socket or with a client certificate is an administrator. A deploy token only
restricts: a request that carries one has the token's rights, on such a connection too. A
personal token names the caller, who is an administrator unless the token is read-only.

A request that another manager forwards arrives on this node's own socket, sent by this very process
(`forwarding`). The headers that name the original caller are trusted only on such a connection.
"""

import asyncio
import functools
import os
import pwd
import socket
import ssl
import struct
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from aiohttp import web

from cluster.api.callers.dashboard_session import token_of_cookie
from cluster.api.callers.sudo_user import invoking_uid
from cluster.errors import Unauthenticated
from cluster.model.ids import NodeId
from cluster.model.token import DeployToken
from cluster.rpc.attempt_limit import AttemptLimit
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.store.audit_log import printable
from stack.engine_api.well_known import PERSON

_CACHED_USERS: Final = 64  # looking up a user may ask a directory service

FORWARDED: Final = "X-Stackyard-Forwarded"
"""Names the node that forwarded a request; the audit log trusts it from this process only."""

CALLER: Final = "X-Stackyard-Caller"
"""Names the caller as that node identified it; trusted from this process only."""

ORIGIN: Final = "X-Stackyard-Origin"
"""Names the caller's address; trusted from this process only."""

NEWEST_VERSION: Final = "X-Stackyard-Newest"
"""The newest API version of that node; trusted from any client, since it only selects a version."""

_LONGEST_NAME: Final = 128
_DELAY_S: Final = 1.0
_NO_CREDENTIALS: Final = (
    "a client without a certificate needs a deploy token: set it in STACK_TOKEN, or for docker as "
    'the header {"HttpHeaders": {"Authorization": "Bearer stk_…"}} of its config.json'
)


class Origin(NamedTuple):
    """The address that a request comes from, and the node that forwarded it, "" for none."""

    place: str = ""
    node_id: NodeId = NodeId("")


class Caller(NamedTuple):
    """The sender of a request: a name for logs, and the token that restricts it, if any.

    `is_dashboard` restricts it further, to what the dashboard can do. `person` is the personal
    token that has authenticated it; if that is read-only, it is also `token`.
    """

    name: str
    token: DeployToken | None = None
    origin: Origin = Origin()
    is_dashboard: bool = False
    person: DeployToken | None = None

    @property
    def credential(self) -> DeployToken | None:
        """The token that the request carries, whether or not it restricts the caller."""
        return self.token or self.person

    @property
    def sees_values(self) -> bool:
        """Whether responses may have values of variables and the contents of configs."""
        return not self.is_dashboard and (self.token is None or not self.token.is_read_only)


def token_of(http: web.BaseRequest) -> str:
    """Return the text of the token that a request carries, in a header or cookie, "" for none.

    Raises:
        Unauthenticated: it carries several.
    """
    values = [
        value.strip()[len("bearer ") :].strip()
        for value in http.headers.getall("Authorization", ())
        if f"{value.strip()} ".lower().startswith("bearer ")
    ]
    if len(values) > 1:
        raise Unauthenticated("multiple Authorization headers: send exactly one deploy token")
    return values[0] or "-" if values else token_of_cookie(http)


def caller_of_token(token: DeployToken, origin: Origin, *, is_dashboard: bool) -> Caller:
    """Return the caller that a valid token authenticates."""
    if not token.is_personal:
        return Caller(f"token {token.name}", token, origin, is_dashboard)
    limit = None if token.is_of_administrator else token
    return Caller(f"{PERSON}{token.name}", limit, origin, is_dashboard, person=token)


def is_administrator(transport: Any) -> bool:
    """Whether a connection alone authenticates an administrator."""
    if transport is None:
        return False
    return transport.get_extra_info("ssl_object") is None or bool(
        transport.get_extra_info("peercert")
    )


def is_token_port(http: web.BaseRequest) -> bool:
    """Whether a request came to `token_port`, the only port whose TLS asks for no certificate.

    A request whose connection is already gone counts as well, since that is the stricter case.
    """
    tls = http.get_extra_info("ssl_object")
    return tls.context.verify_mode == ssl.CERT_NONE if tls else http.transport is None


def is_local_administrator(transport: Any) -> bool:
    """Whether a connection comes from another process of this machine, over the unix socket.

    Such a client is an administrator for as long as the connection lasts. What this process itself
    sends over the socket was forwarded, and each request has a caller of its own.
    """
    peer = _unix_peer(transport)
    return peer is not None and not peer.is_this_process


def caller_of_connection(http: web.BaseRequest) -> Caller:
    """Return the caller that a request's connection authenticates.

    Raises:
        Unauthenticated: the client has no certificate, so it needs a deploy token.
    """
    transport = http.transport
    if transport is None or not is_administrator(transport):
        raise Unauthenticated(_NO_CREDENTIALS)
    origin = origin_of(http)
    if transport.get_extra_info("ssl_object") is not None:
        name = f"certificate {_common_name(transport)}"
        return Caller(printable(name, _LONGEST_NAME), origin=origin)
    peer = _unix_peer(transport)
    if peer is None:
        return Caller("plain tcp", origin=origin)
    if peer.is_this_process and CALLER in http.headers:
        return Caller(printable(unquote(http.headers[CALLER]), _LONGEST_NAME), origin=origin)
    uid = peer.uid if peer.is_this_process else invoking_uid(peer.pid, peer.uid)
    return Caller(f"user {_user_name(uid)}", origin=origin)


def origin_of(http: web.BaseRequest) -> Origin:
    """Return where a request comes from; a forwarded one comes from its client, not from a node."""
    transport = http.transport
    if transport is None:
        return Origin()
    peer = _unix_peer(transport)
    if peer is None:
        address = transport.get_extra_info("peername")
        return Origin(f"tcp {address[0]}" if address else "")
    if peer.is_this_process and ORIGIN in http.headers:
        place = printable(unquote(http.headers[ORIGIN]), _LONGEST_NAME)
        return Origin(place, NodeId(http.headers.get(FORWARDED, "")))
    return Origin(f"unix uid {peer.uid}")


class _UnixPeer(NamedTuple):
    """The process at the other end of a unix socket."""

    uid: int
    pid: int

    @property
    def is_this_process(self) -> bool:
        return self.pid == os.getpid()


def _unix_peer(transport: Any) -> _UnixPeer | None:
    connection = transport.get_extra_info("socket")
    if connection is None or connection.family != socket.AF_UNIX:
        return None
    peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    pid, uid, _ = struct.unpack("3i", peer)
    return _UnixPeer(uid, pid)


def _common_name(transport: Any) -> str:
    subject = (transport.get_extra_info("peercert") or {}).get("subject", ())
    names = [value for part in subject for key, value in part if key == "commonName"]
    return str(names[-1]) if names else "without a name"


@functools.lru_cache(maxsize=_CACHED_USERS)
def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError, OverflowError:
        return str(uid)


class AuthenticationFailures:
    """The clients that failed to authenticate at one server, counted by address.

    Guessing a deploy token is hopeless at any rate. But an operator wants to know about a job that
    still uses a revoked token, and about clients that guess; and neither may keep a manager busy.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._limit = AttemptLimit()

    async def record(self, origin: str, reason: str) -> None:
        """Log a failure, and return when it may be answered.

        The first ten a minute from an address are logged and answered at once. Later ones are
        answered after a delay and not logged, which the last entry says.
        """
        now_s = self._clock.monotonic_s()
        if not self._limit.wait_s(origin, now_s):
            log.warning("client refused", origin=origin, reason=reason)
            self._limit.failed(origin, now_s)
            if self._limit.wait_s(origin, now_s):
                log.warning("too many refusals: the next are not logged", origin=origin)
            return
        await asyncio.sleep(_DELAY_S)
