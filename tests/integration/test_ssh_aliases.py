"""The hosts in a token are those that the real ssh has for the managers' aliases."""

import shutil
from pathlib import Path
from typing import Any

import pytest

from stack.console.manager_hosts import hosts_of, recorded_hosts
from stack.hosts.destination import SSH_LABEL

CONFIG = "Host Web1\n HostName one.example.com\nHost web2.prod\n HostName 10.0.0.1\n"


def manager(login: str) -> Any:
    return {"Spec": {"Labels": {SSH_LABEL: login}}, "ManagerStatus": {"Addr": "10.0.0.1:2377"}}


@pytest.mark.parametrize(
    ("login", "public"),
    [
        ("me@Web1", ["one.example.com"]),
        ("web1", []),
        ("web2.prod", []),
        ("two.example.com:23", ["two.example.com"]),
    ],
)
def test_an_alias_is_replaced_by_its_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, login: str, public: list[str]
) -> None:
    (tmp_path / "config").write_text(CONFIG)
    ssh = tmp_path / "ssh"  # the real one takes the home from /etc/passwd
    ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {tmp_path}/config "$@"\n')
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert hosts_of([manager(login)]) == [*public, "10.0.0.1"]


def test_without_ssh_a_name_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    node = manager("two.example.com")
    assert hosts_of([node]) == recorded_hosts(node) == ["two.example.com", "10.0.0.1"]
