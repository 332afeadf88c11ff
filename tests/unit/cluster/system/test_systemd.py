"""Notifications to systemd."""

import socket
from pathlib import Path

import pytest

from cluster.system.systemd import notify


def test_systemd_is_notified_when_the_sockets_are_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = str(tmp_path / "notify")
    for bound, named in ((path, path), (f"\0stackyard-{path}", f"@stackyard-{path}")):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as heard:
            heard.bind(bound)
            monkeypatch.setenv("NOTIFY_SOCKET", named)
            notify("READY=1")
            assert heard.recv(100) == b"READY=1"


def test_without_systemd_nothing_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    notify("READY=1")
