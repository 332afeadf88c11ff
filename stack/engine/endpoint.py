"""Finds the address of the Engine API like Docker's client: from -H, contexts and the environment.

`stack.engine.docker_contexts` reads the contexts.
"""

import os.path
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from stack.engine import dial
from stack.engine.docker_contexts import DEFAULT, config_directory, current_context, read_context
from stack.engine.own_cluster import IN_HELPER, KnownManagers, known_managers, own_cluster
from stack.engine_api.releases import CLIENT_PRODUCT
from stack.engine_api.well_known import TOKEN_PORT
from stack.errors import UsageError
from stack.user_files import is_present
from stack.version import VERSION
lazy from stack.engine.personal_token import read_token  # few users need it

_HOST_PORT: Final = 2375
_HOST_TLS_PORT: Final = 2376
"""The default ports of -H and DOCKER_HOST."""

_CONTEXT_PORT: Final = 80
_CONTEXT_TLS_PORT: Final = 443
"""The default ports of a context, for which Docker's client uses those of the web."""

GET_A_CLUSTER: Final = (
    "create one with `stack node add root@HOST`, or connect with `stack cluster use root@HOST`"
)

STACKD_SOCKET = dial.STACKD_SOCKET
DOCKER_SOCKET = "/var/run/docker.sock"
_INSTALLED = ("/etc/stackyard/install.json", "/etc/systemd/system/stackd.service")


class Endpoint(NamedTuple):
    """The address of an Engine API, and the credentials for it."""

    scheme: str  # "unix", "tcp" or "ssh"
    address: str  # socket path, or host
    port: int = 0
    tls: bool = False
    verify: bool = True
    certificates: str = ""  # directory of ca.pem, cert.pem and key.pem; "" for none
    token: str = ""  # a deploy token
    user: str = ""  # for SSH; "" for ssh's default
    path: str = ""  # of the socket on the other host; "" for the default there
    program: str = "stack"  # for SSH: connects to that socket; "docker" on a host that is no node
    connect_timeout_s: int = 0  # 0 for the default
    fingerprint: str = ""  # SHA-256 of the only certificate that the server may have
    managers: tuple[str, ...] = ()  # the hosts that a remote token names
    is_personal: bool = False  # the token is the one that ``stack team login`` has stored

    @property
    def url(self) -> str:
        """The address as a value of -H."""
        if self.scheme == "unix":
            return f"unix://{self.address}"
        user = f"{self.user}@" if self.user else ""
        host = f"[{self.address}]" if ":" in self.address else self.address
        port = f":{self.port}" if self.port else ""
        return f"{self.scheme}://{user}{host}{port}{self.path}"

    @property
    def headers(self) -> dict[str, str]:
        """The headers of every request to it."""
        login = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        return {"Host": "stack", "User-Agent": CLIENT_PRODUCT + VERSION, **login}

    def __repr__(self) -> str:
        """Omit the token."""
        return f"Endpoint({self.scheme}, {self.address}, {self.port})"


class FollowedContext(NamedTuple):
    """A context of Docker's client that decides where to connect, and what chose it."""

    name: str
    chosen_by: str  # "--context", "DOCKER_CONTEXT" or "currentContext in FILE"
    is_current: bool = False  # chosen by ``docker context use``, not for this command

    def __str__(self) -> str:
        """Name both, for messages."""
        return f"context {self.name!r} ({self.chosen_by})"


def find_endpoint(host: str | None, environment: Mapping[str, str], context: str = "") -> Endpoint:
    """Choose the endpoint.

    The first of these that is set decides: the given host or context, a remote token, DOCKER_HOST,
    DOCKER_CONTEXT, the `remembered_host`, the current context, stackd's socket where that runs or
    is installed, the engine's socket. The context "default" stands for DOCKER_HOST and the sockets.

    Args:
        host: the value of -H, or None.
        environment: of it DOCKER_HOST, DOCKER_CONTEXT, DOCKER_CONFIG, DOCKER_TLS_VERIFY,
            DOCKER_TLS, DOCKER_CERT_PATH, HOME and STACK_TOKEN are used.
        context: the value of --context, or "".

    Raises:
        UsageError: the host or context is invalid, or a token would be sent without verified TLS.
    """
    token, fingerprint, managers = _parse_token(environment.get("STACK_TOKEN", "").strip())
    if managers and host is None and not context:
        return _remote_endpoint(token, fingerprint, managers)
    if remembered := remembered_host(host, environment, context):
        known = known_managers(environment)
        if known.token:
            own = _personal_endpoint(known, environment)
            return own._replace(token=token, is_personal=False) if token else own
        host = remembered
    endpoint = find_address(host, environment, context)
    if not token:
        return endpoint
    is_here = endpoint.scheme != "tcp" or endpoint.address in ("127.0.0.1", "::1", "localhost")
    if not is_here and not (endpoint.tls and endpoint.verify):
        followed = followed_context(host, environment, context)
        remedy = (
            f"give {followed} the CA's ca.pem, and do not skip verification"
            if followed
            else "set DOCKER_TLS_VERIFY=1, and DOCKER_CERT_PATH to the directory with the CA's "
            "ca.pem"
        )
        raise UsageError(
            f"deploy tokens are not sent to {endpoint.address} without verified TLS: {remedy}"
        )
    return endpoint._replace(token=token)


def _remote_endpoint(token: str, fingerprint: str, managers: tuple[str, ...]) -> Endpoint:
    first = Endpoint("tcp", managers[0], TOKEN_PORT, tls=True, verify=False, token=token)
    return first._replace(fingerprint=fingerprint, managers=managers)


def _personal_endpoint(known: KnownManagers, environment: Mapping[str, str]) -> Endpoint:
    """Return the endpoint of a stored token, with the managers that were found since it was made.

    Raises:
        UsageError: the stored token is invalid.
    """
    text = read_token(environment) if known.token == IN_HELPER else known.token
    token, fingerprint, named = _parse_token(text)
    if not fingerprint:
        raise UsageError("the stored personal token is incomplete: run 'stack team login' again")
    found = [_parse(url).address for url in known.by_id.values()]
    hosts = tuple(dict.fromkeys([_parse(known.last_used).address, *named, *found]))
    return _remote_endpoint(token, fingerprint, hosts)._replace(is_personal=True)


def _parse_token(text: str) -> tuple[str, str, tuple[str, ...]]:
    """Return the token in a text, if any, and the fingerprint and the hosts of a remote one."""
    found = re.fullmatch(
        r"(?P<token>stk_[0-9a-z]+_[0-9a-z]+|$)"  # an empty text is valid, and has no token
        r"(?:\.(?P<fingerprint>[0-9a-f]{64})@(?P<hosts>[\w.:+-]+))?",
        text,
    )
    hosts = tuple(found["hosts"].split("+")) if found and found["hosts"] else ()
    if not found or not all(map(_is_host, hosts)):
        raise UsageError(
            "invalid deploy token: use it as 'stack token create' printed it, from stk_ to its end"
        )
    return found["token"], found["fingerprint"] or "", hosts


def remembered_host(host: str | None, environment: Mapping[str, str], context: str = "") -> str:
    """Return the cluster that ``stack node add`` has made, if nothing else is chosen; else "".

    A machine that has its own stackd connects to that instead.
    """
    is_chosen = environment.get("DOCKER_HOST") or environment.get("DOCKER_CONTEXT")
    if host is not None or context or is_chosen or _has_stackd():
        return ""
    return own_cluster(environment)


def find_address(host: str | None, environment: Mapping[str, str], context: str = "") -> Endpoint:
    """Choose the endpoint like `find_endpoint`, but without a token or a remembered cluster."""
    if followed := followed_context(host, environment, context):
        return _context_endpoint(followed, environment)
    host = host or environment.get("DOCKER_HOST", "")
    if not host:
        host = f"unix://{STACKD_SOCKET if _has_stackd() else DOCKER_SOCKET}"
    endpoint = _parse(host)
    if endpoint.scheme != "tcp":
        return endpoint
    verify = bool(environment.get("DOCKER_TLS_VERIFY"))
    tls = verify or bool(environment.get("DOCKER_TLS")) or endpoint.tls
    return endpoint._replace(
        port=endpoint.port or (_HOST_TLS_PORT if tls else _HOST_PORT),
        tls=tls,
        verify=verify,
        certificates=environment.get("DOCKER_CERT_PATH") or _certificates(environment),
    )


def is_stackd_installed() -> bool:
    """Whether this host has stackd as a service, running or not."""
    return any(map(os.path.exists, _INSTALLED))


def _has_stackd() -> bool:
    """Whether stackd serves this host, also while it restarts and has no socket."""
    return os.path.exists(STACKD_SOCKET) or is_stackd_installed()  # noqa: PTH110 - never raises


def followed_context(
    host: str | None, environment: Mapping[str, str], context: str = ""
) -> FollowedContext | None:
    """Return the context that decides; None if a host does, or the context is "default".

    Takes the same arguments as `find_endpoint`.

    Raises:
        UsageError: both host and context are given, or ``config.json`` is invalid.
    """
    if host is not None:
        if context:
            raise UsageError("conflicting options: cannot specify both --host and --context")
        return None
    if context:
        found = FollowedContext(context, "--context")
    elif environment.get("DOCKER_HOST"):
        return None
    elif named := environment.get("DOCKER_CONTEXT"):
        found = FollowedContext(named, "DOCKER_CONTEXT")
    elif current := current_context(environment):
        place = f"currentContext in {config_directory(environment)}/config.json"
        found = FollowedContext(current, place, is_current=True)
    else:
        return None
    return None if found.name == DEFAULT else found


def _context_endpoint(followed: FollowedContext, environment: Mapping[str, str]) -> Endpoint:
    """Return the endpoint of a context; variables about TLS do not apply to it."""
    try:
        stored = read_context(followed.name, environment)
        endpoint = _parse(stored.host or f"unix://{DOCKER_SOCKET}")
    except UsageError as error:
        add_context_note(error, followed)
        raise
    if endpoint.scheme != "tcp":
        return endpoint
    tls = endpoint.tls or stored.skips_verification or bool(stored.certificates)
    return endpoint._replace(
        port=endpoint.port or (_CONTEXT_TLS_PORT if tls else _CONTEXT_PORT),
        tls=tls,
        verify=not stored.skips_verification,
        certificates=stored.certificates,
    )


def add_context_note(error: Exception, followed: FollowedContext | None) -> None:
    """Add to an error which context was followed, unless the command names it."""
    if followed is not None and followed.chosen_by != "--context":
        error.add_note(
            f"Docker's {followed} was followed: choose another target with --context or -H, "
            "this host with --context default"
        )


def _certificates(environment: Mapping[str, str]) -> str:
    """The directory with TLS files if DOCKER_CERT_PATH does not name it."""
    directory = config_directory(environment)
    with suppress(OSError):  # a connection with TLS reports that
        if not is_present(f"{directory}/ca.pem"):
            return f"{environment.get('HOME', '')}/.docker"
    return directory


def _parse(host: str) -> Endpoint:
    """Parse a value of -H. The port is 0 if none is given; only https:// sets `tls`."""
    if host.startswith("unix://"):
        return Endpoint("unix", host.removeprefix("unix://"))
    shown = re.sub(r"^((?:[^:]|://)*+):.*@", r"\1@", host)  # without a password
    try:
        parts = urlsplit(host if "://" in host else f"tcp://{host}")
    except ValueError as error:
        raise UsageError(f"invalid host {shown!r}: {error}") from None
    try:
        port = parts.port
    except ValueError:
        raise UsageError(f"invalid host {shown!r}: ports range from 0 to 65535") from None
    if parts.scheme == "ssh" and parts.hostname:
        if parts.password is not None:  # the message must not show it
            raise UsageError(f"invalid host ssh://{parts.hostname}: use an SSH key, not a password")
        if parts.query or parts.fragment:
            raise UsageError(
                f"invalid host {host!r}: expected ssh://user@address:port[/path/to/socket]"
            )
        path = parts.path if parts.path != "/" else ""
        # `hostname` is in lower case, but ssh compares its aliases exactly.
        name = parts.netloc.rpartition("@")[2].removeprefix("[")[: len(parts.hostname)]
        return Endpoint("ssh", name, port or 0, user=parts.username or "", path=path)
    if parts.scheme not in ("tcp", "http", "https") or not _is_host(parts.hostname):
        raise UsageError(
            f"invalid host {shown!r}: expected unix:///path, tcp://address:port or ssh://user@address"
        )
    assert parts.hostname is not None
    return Endpoint("tcp", parts.hostname, port or 0, tls=parts.scheme == "https")


def _is_host(name: str | None) -> bool:
    """Whether a name is valid for DNS, with no empty or overlong label."""
    try:
        return bool(name and name.encode("idna"))
    except UnicodeError:
        return False
