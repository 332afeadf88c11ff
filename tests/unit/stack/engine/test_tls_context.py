"""Which roots the client trusts."""

from pathlib import Path

import pytest

from stack.engine.tls_context import client_context
from tools.support.certificates import TestAuthority


@pytest.fixture(autouse=True)
def _empty_trust_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    monkeypatch.setenv("SSL_CERT_DIR", f"{tmp_path}/missing:{tmp_path}")


def test_a_python_without_roots_trusts_the_public_ones() -> None:
    assert "ISRG Root" in str(client_context().get_ca_certs())


@pytest.mark.parametrize("name", ["cert.pem", "12345678.0"])
def test_nothing_is_added_to_the_roots_that_the_user_has_chosen(tmp_path: Path, name: str) -> None:
    root = TestAuthority().fill(tmp_path / "own") / "ca.pem"
    assert len(client_context(root).get_ca_certs()) == 1
    root.rename(tmp_path / name)
    assert "ISRG Root" not in str(client_context().get_ca_certs())
