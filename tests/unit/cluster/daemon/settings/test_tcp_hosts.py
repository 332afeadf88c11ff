"""Which TCP addresses are accepted, and what they need."""

from pathlib import Path

import pytest

from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.daemon.settings.tcp_hosts import tcp_endpoints
from cluster.errors import InvalidArgument
from tools.support.certificates import TestAuthority


def endpoints(
    *hosts: str,
    directory: Path | None = None,
    is_plain: bool = False,
    metrics: tuple[str, ...] = (),
):
    return tcp_endpoints(
        hosts,
        metrics=metrics,
        authority=directory and directory / "ca.pem",
        certificate=directory and directory / "cert.pem",
        key=directory and directory / "key.pem",
        is_plain=is_plain,
    )


def test_endpoints_have_default_ports(tmp_path: Path) -> None:
    files = TestAuthority().fill(tmp_path / "tls", address="127.0.0.1")
    found = endpoints("tcp://0.0.0.0", "tcp://[::1]:9", directory=files)
    assert [(one.host, one.port) for one in found] == [("0.0.0.0", 2376), ("::1", 9)]
    assert all(one.context is not None for one in found)
    assert endpoints() == ()
    assert endpoints("tcp://127.0.0.1", is_plain=True) == (TcpEndpoint("127.0.0.1", 2375),)


@pytest.mark.parametrize(
    ("hosts", "has_files", "is_plain", "reason"),
    [
        (("tcp://10.0.0.1:2376",), False, False, "--host: needs --tlscacert, --tlscert, --tlskey"),
        (("tcp://10.0.0.1:2375",), False, True, "--insecure-tcp: 10.0.0.1 can be reached"),
        (("tcp://0.0.0.0:2375",), False, True, "--insecure-tcp: 0.0.0.0 can be reached"),
        (("tcp://127.0.0.1",), True, True, "--insecure-tcp: cannot be combined"),
        (("unix:///x",), True, False, "--host: 'unix:///x' is not tcp://"),
        (("tcp://example.org:1",), True, False, "--host: 'tcp://example.org:1' is not tcp://"),
        (("tcp://[::1",), True, False, "--host: 'tcp://[::1' is not tcp://"),
        (("tcp://127.0.0.1:x",), True, False, "--host: 'tcp://127.0.0.1:x' is not tcp://"),
        ((), True, False, "--host: required by the TLS"),
    ],
)
def test_invalid_addresses_are_rejected(
    hosts: tuple[str, ...], has_files: bool, is_plain: bool, reason: str, tmp_path: Path
) -> None:
    files = TestAuthority().fill(tmp_path / "tls", address="127.0.0.1") if has_files else None
    with pytest.raises(InvalidArgument) as caught:
        endpoints(*hosts, directory=files, is_plain=is_plain)
    assert str(caught.value).startswith(reason)


def test_an_unusable_certificate_file_is_named(tmp_path: Path) -> None:
    files = TestAuthority().fill(tmp_path / "tls", address="127.0.0.1")
    (files / "key.pem").write_text("no key")
    with pytest.raises(InvalidArgument, match=r"cert\.pem and .*key\.pem: not a valid certificate"):
        endpoints("tcp://127.0.0.1", directory=files)
    (files / "ca.pem").unlink()
    with pytest.raises(InvalidArgument, match=r"ca\.pem: cannot load the CA's certificates"):
        endpoints("tcp://127.0.0.1", directory=files)


def test_metrics_have_their_own_addresses(tmp_path: Path) -> None:
    plain = TcpEndpoint("10.0.0.1", 9324, is_for_metrics=True)
    assert endpoints(metrics=("http://10.0.0.1:9324",)) == (plain,)
    files = TestAuthority().fill(tmp_path / "tls", address="127.0.0.1")
    api, secure = endpoints("tcp://10.0.0.1", metrics=("https://0.0.0.0:9324",), directory=files)
    assert (api.is_for_metrics, secure.is_for_metrics) == (False, True)
    assert secure.context is api.context is not None
    assert endpoints(metrics=("https://0.0.0.0:9324",), directory=files)[0].is_for_metrics


@pytest.mark.parametrize(
    ("metrics", "reason"),
    [
        ("10.0.0.1:9324", "--metrics: '10.0.0.1:9324' is not http://ADDRESS:PORT"),
        ("http://10.0.0.1", "--metrics: 'http://10.0.0.1' is not http://ADDRESS:PORT"),
        ("http://h1:9324", "--metrics: 'http://h1:9324' is not http://ADDRESS:PORT"),
        ("http://0.0.0.0:9324", "--metrics: 0.0.0.0 would show the names of all services"),
        ("http://[::]:9324", "--metrics: :: would show the names of all services"),
        ("https://10.0.0.1:9324", "--metrics: needs --tlscacert, --tlscert, --tlskey"),
    ],
)
def test_invalid_addresses_for_metrics_are_rejected(metrics: str, reason: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        endpoints(metrics=(metrics,))
    assert str(caught.value).startswith(reason)
