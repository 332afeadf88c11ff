"""Parses the options `--host`, `--metrics` and `--tls…`: the TCP addresses to serve on.

Clients of the API have root on every node, so over TCP they authenticate with a certificate.
Without TLS the API is only served on loopback addresses, and only on request. Metrics can only be
read, so they may have a plain address that others reach, if a user names it.
"""

import contextlib
import ipaddress
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_files import TlsFiles
from cluster.errors import InvalidArgument

TLS_PORT = 2376
PLAIN_PORT = 2375


def tcp_endpoints(
    hosts: Sequence[str],
    *,
    metrics: Sequence[str] = (),
    authority: Path | None,
    certificate: Path | None,
    key: Path | None,
    is_plain: bool,
    accepts_tokens: bool = False,
    revocations: Path | None = None,
) -> tuple[TcpEndpoint, ...]:
    """Return the addresses to serve on.

    `hosts` are ``tcp://ADDRESS[:PORT]``, served without TLS if `is_plain`; `metrics` are
    ``http://ADDRESS:PORT`` or ``https://ADDRESS:PORT``. The files are in PEM, and `authority` signs
    the certificates of clients. With `accepts_tokens`, a client may send a deploy token instead of
    a certificate. `revocations` lists the certificates that are refused.

    Raises:
        InvalidArgument: a wrong address, a missing or unusable file, or a plain address that
            others can reach.
    """
    scrapes = [_metrics_address(text) for text in metrics]
    plain = tuple(
        _plain_metrics_endpoint(url.host, url.port) for url in scrapes if url.scheme == "http"
    )
    secure = [url for url in scrapes if url.scheme == "https"]
    files = {"--tlscacert": authority, "--tlscert": certificate, "--tlskey": key}
    missing = [name for name, path in files.items() if path is None]
    has_tls_options = len(missing) < len(files) or revocations is not None
    if not hosts and not secure:
        if has_tls_options or is_plain or accepts_tokens:
            raise InvalidArgument("--host: required by the TLS and TCP options")
        return plain
    if is_plain and hosts:
        if has_tls_options:
            raise InvalidArgument("--insecure-tcp: cannot be combined with --tls… options")
        if accepts_tokens:
            raise InvalidArgument("--accept-tokens: tokens need TLS: leave --insecure-tcp out")
        if secure:
            raise InvalidArgument("--metrics: https:// needs TLS: leave --insecure-tcp out")
        return (*(_plain_api_endpoint(*_address(host, PLAIN_PORT)) for host in hosts), *plain)
    if authority is None or certificate is None or key is None:
        raise InvalidArgument(
            f"{'--host' if hosts else '--metrics'}: needs {', '.join(missing)}: clients identify "
            "themselves by certificates "
            + ("(--insecure-tcp needs none, on 127.0.0.1)" if hosts else "(http:// needs none)")
        )
    context = TlsFiles(
        authority, certificate, key, revocations=revocations, accepts_tokens=accepts_tokens
    )
    addresses = (_address(host, TLS_PORT) for host in hosts)
    return (
        *(TcpEndpoint(host, port, context) for host, port in addresses),
        *(TcpEndpoint(url.host, url.port, context, is_for_metrics=True) for url in secure),
        *plain,
    )


def _plain_api_endpoint(host: str, port: int) -> TcpEndpoint:
    if not ipaddress.ip_address(host).is_loopback:
        raise InvalidArgument(
            f"--insecure-tcp: {host} can be reached by others, who would get root access: use TLS,"
            " or 127.0.0.1"
        )
    return TcpEndpoint(host, port)


def _plain_metrics_endpoint(host: str, port: int) -> TcpEndpoint:
    if ipaddress.ip_address(host).is_unspecified:
        raise InvalidArgument(
            f"--metrics: {host} would show the names of all services in every network of "
            "this host: name the address at which Prometheus reaches it, or use https://"
        )
    return TcpEndpoint(host, port, is_for_metrics=True)


def _address(text: str, default_port: int) -> tuple[str, int]:
    scheme, host, port = _parsed(text)
    if scheme != "tcp":
        raise InvalidArgument(
            f"--host: {text!r} is not tcp://ADDRESS:PORT with an IP address of this machine; "
            "--socket names the unix socket"
        )
    return host, default_port if port is None else port


class _MetricsUrl(NamedTuple):
    """A value of ``--metrics``."""

    scheme: str
    host: str
    port: int


def _metrics_address(text: str) -> _MetricsUrl:
    scheme, host, port = _parsed(text)
    if scheme not in {"http", "https"} or not port:
        raise InvalidArgument(
            f"--metrics: {text!r} is not http://ADDRESS:PORT or https://ADDRESS:PORT with an IP "
            "address of this machine"
        )
    return _MetricsUrl(scheme, host, port)


def _parsed(text: str) -> tuple[str, str, int | None]:
    """Return the scheme, IP address and port of a URL; the scheme is "" if the URL is invalid."""
    with contextlib.suppress(ValueError):
        parts = urlsplit(text)
        if not parts.path.strip("/"):
            return parts.scheme, str(ipaddress.ip_address(parts.hostname or "")), parts.port
    return "", "", None
