"""What is asked before a host is changed."""

from __future__ import annotations

from typing import Any

import pytest

from stack.errors import StackError
from stack.hosts import adding
from stack.hosts.destination import Destination
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host


def test_the_rule_for_sudo_is_named_and_can_be_declined_before_any_step(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def decline(_: str) -> None:
        raise StackError("declined")

    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: True)
    monkeypatch.setattr(Host, "_shell", lambda *_: (0, "", ""))
    monkeypatch.setattr(adding, "step", lambda *_: pytest.fail("a step has run"))
    request = adding.Request({Destination(one, "me"): "" for one in ("h1", "h2")}, 0, False, 0)
    packages: Any = None
    warnings: list[str] = []
    with Fleet(lambda *_: None, lambda: "secret", may_ask=False) as fleet:
        addition = adding.Addition(fleet, packages, request, warnings.append)
        with pytest.raises(StackError, match="declined"):
            addition.run(None, lambda _: None, decline)
    assert "will let me@h1 manage the cluster without a password" in warnings[0]
