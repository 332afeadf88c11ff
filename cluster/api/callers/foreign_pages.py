"""Refuses requests that another website makes an administrator's browser send.

A browser shows its client certificate to a server whichever page makes it send a request, and
reaches the ports that only its machine reaches. A page cannot read responses of another server, but
it could change things there, and talk to containers over WebSockets. `request_handler` therefore
checks each request that only its connection authenticates, and `client_connection` each upgrade
before it relays it. The dashboard's sessions have stricter rules (`dashboard_session`).

Only browsers send the header fields that are checked. Programs such as docker-py send an ``Origin``
with a WebSocket, which names the server itself. Proxies pass on what browsers say, and may change
the ``Host``. They then add fields such as ``X-Forwarded-Host``, which no page can forge: for such a
field a browser first sends a preflight request, which this server refuses, and a page cannot add
fields to a WebSocket's request.
"""

import ipaddress
import socket
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import urlsplit

from cluster.errors import PermissionDenied
from cluster.model.units import QUOTED_CHARACTERS

_OTHER_SITES: Final = ("cross-site", "same-site")
_OF_BROWSERS: Final = ("Origin", "Sec-Fetch-Site", "Accept-Language")
_OF_PROXIES: Final = ("X-Forwarded-For", "Forwarded", "Via")
_HTTP_PORT: Final = 80


def check_page(field: Callable[[str], str], transport: Any, *, has_effect: bool) -> None:
    """Check that a request does not come from a page of another server, or raise PermissionDenied.

    `field` returns the value of a header field, "" if it is missing. `has_effect` says whether the
    request does more than read, as `routing` knows.
    """
    host = field("Host")
    origin = field("Origin")
    site = field("Sec-Fetch-Site")
    if (
        any(map(field, _OF_BROWSERS))
        and not _has_https(field)
        and _is_dns_rebinding(host, transport)
    ):
        raise PermissionDenied(
            f"Host: {host[:QUOTED_CHARACTERS]} is not this machine: use localhost, also in a"
            " proxy's Host header"
        )
    is_upgrade = bool(field("Upgrade"))
    if not has_effect and not is_upgrade:
        return
    if site:
        if site in _OTHER_SITES:
            raise PermissionDenied("the request comes from another page")
        return  # also behind a proxy, whose own page has another Origin
    # Over plain HTTP browsers do not send Sec-Fetch-Site, and Chromium never does for WebSockets.
    if not origin or is_origin_of(host, origin):
        return
    # Dashboards pass the Origin of their own page on, and open WebSockets themselves.
    if _is_unix(transport) and not is_upgrade:
        return
    if asked := field("X-Forwarded-Host"):
        is_own = any(_is_host_of(name.strip(), origin) for name in asked.split(","))
    else:
        is_own = not is_upgrade and any(map(field, _OF_PROXIES))
    if not is_own:
        raise PermissionDenied(
            f"Origin: the request comes from another page, {origin[:QUOTED_CHARACTERS]}: if a "
            "proxy passes it on, let it remove this header"
        )


def is_origin_of(host: str, origin: str) -> bool:
    """Whether an ``Origin`` names the server that a request's ``Host`` names."""
    return bool(host) and origin.partition("://")[2].rstrip("/").lower() == host.lower()


def _is_host_of(host: str, origin: str) -> bool:
    """Whether both name the same host: proxies may leave its port out."""
    return is_origin_of(_without_port(host), _without_port(origin))


def _without_port(address: str) -> str:
    host, _, port = address.rpartition(":")
    return host if port.isdecimal() else address


def _has_https(field: Callable[[str], str]) -> bool:
    """Whether the browser used HTTPS, or a name that always is its own machine.

    If such a request arrives without TLS, it has come through a proxy.
    """
    return bool(field("Sec-Fetch-Site")) or field("Origin").startswith("https://")


def _is_dns_rebinding(host: str, transport: Any) -> bool:
    """Whether a name that is not this machine's led to a port that only this machine reaches.

    A page can have the name of its own server lead to 127.0.0.1 (*DNS rebinding*), and the browser
    then takes this server for the page's. An attacker cannot register a name without a dot. With
    TLS the certificate would not match. A host without a port means that the browser has asked port
    80, which is a proxy's unless it is this server's own.
    """
    if _is_unix(transport) or transport.get_extra_info("ssl_object") is not None:
        return False
    address, own_port = transport.get_extra_info("sockname")[:2]
    if not ipaddress.ip_address(address).is_loopback:
        return False  # it serves only metrics
    try:
        parts = urlsplit(f"//{host}")
        name = (parts.hostname or "").rstrip(".")
        port = parts.port
    except ValueError:
        return True
    if port is None and own_port != _HTTP_PORT:
        return False
    return "." in name and not name.endswith(".localhost") and not _is_address(name)


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def _is_unix(transport: Any) -> bool:
    connection = transport.get_extra_info("socket")
    return connection is not None and connection.family == socket.AF_UNIX
