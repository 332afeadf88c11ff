"""`stack node add --replace` gives up no server that may have newer data than the backups."""

from typing import Any

import pytest

from stack.errors import StackError
from stack.hosts.destination import SSH_LABEL, parse_destination
from stack.hosts.host import Host, HostError
from stack.hosts.replacement import check_down, check_switched_off


def node(state: str) -> Any:
    return {
        "ID": "n1",
        "Description": {"Hostname": "old"},
        "Spec": {"Labels": {SSH_LABEL: "root@old.test"}},
        "Status": {"State": state},
    }


def test_only_a_node_that_is_down_is_replaced() -> None:
    check_down(node("down"))
    with pytest.raises(StackError, match="stack node uninstall old"):
        check_down(node("ready"))


def test_a_server_that_accepts_the_login_is_replaced_only_by_itself(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Host, "connect", lambda _: None)
    check_switched_off(node("down"), parse_destination("admin@old.test"))
    with pytest.raises(StackError, match=r"root@old\.test"):
        check_switched_off(node("down"), parse_destination("root@new.test"))


def test_a_server_that_does_not_answer_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    tried = []

    def connect(host: Host) -> None:
        tried.append(host.name)
        raise HostError("no route to host")

    monkeypatch.setattr(Host, "connect", connect)
    check_switched_off(node("down"), parse_destination("root@new.test"))
    assert tried == ["root@old.test"]
