"""What is asked before a host is changed."""

from types import SimpleNamespace
from typing import Any

import pytest

from stack.cli.nodes.node_hosts import open_fleet
from stack.errors import StackError
from stack.hosts import adding
from stack.hosts.destination import SSH_LABEL, Destination
from stack.hosts.fleet import Fleet
from stack.hosts.host import Finished, Host
from stack.hosts.ports import Peer


def test_the_rule_for_sudo_is_named_and_can_be_declined_before_any_step(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def decline(_: str) -> None:
        raise StackError("declined")

    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: True)
    monkeypatch.setattr(Host, "_shell", lambda *_: Finished(0, "=stackyard=\n", ""))
    monkeypatch.setattr(adding, "step", lambda *_: pytest.fail("a step has run"))
    request = adding.Request(
        {Destination(one, "me"): "" for one in ("h1", "h2")}, 0, 0, declines_encryption=True
    )
    packages: Any = None
    warnings: list[str] = []
    with Fleet(lambda *_: None, lambda _: "secret", may_ask=False) as fleet:
        addition = adding.Addition(fleet, packages, request, warnings.append)
        with pytest.raises(StackError, match="declined"):
            addition.run(None, lambda _: None, decline)
    assert "will let me@h1 manage the cluster without a password" in warnings[0]


@pytest.mark.parametrize(("of_workers", "sent"), [("other", "other"), ("", ""), (None, "secret")])
def test_workers_get_the_password_of_managers_only_if_they_have_none_of_their_own(
    monkeypatch: pytest.MonkeyPatch, of_workers: str | None, sent: str
) -> None:
    def refuse(host: Host, password: str) -> None:
        got[host.name] = password
        raise StackError("refused")

    got: dict[str, str] = {}
    monkeypatch.setenv("STACK_SUDO_PASSWORD", "secret")
    if of_workers is not None:
        monkeypatch.setenv("STACK_WORKER_SUDO_PASSWORD", of_workers)
    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: True)
    monkeypatch.setattr(Host, "use_password", refuse)
    request = adding.Request(
        {Destination(one): "" for one in ("h1", "h2", "h3")}, 2, 0, declines_encryption=True
    )
    nodes = [
        {"ID": "4", "Spec": {"Labels": {SSH_LABEL: "h4"}}, "ManagerStatus": {"Leader": True}},
        {"ID": "5", "Spec": {"Labels": {SSH_LABEL: "h5"}}},
    ]
    client = SimpleNamespace(endpoint=SimpleNamespace(scheme="tcp"), info=dict)
    with open_fleet() as fleet:
        with pytest.raises(StackError, match="no cluster was made"):
            adding.Addition(fleet, None, request, print).run(None, print, print)
        fleet.connect(fleet.locate(client, nodes).values())
    assert got == {"h1": "secret", "h2": "secret", "h3": sent, "h4": "secret", "h5": sent}


@pytest.mark.parametrize(
    ("names", "of_node", "shared"),
    [
        (("localhost", "localhost"), "first", "h1 is called localhost, h2 is called localhost;"),
        (("localhost", "own"), "localhost", "IDs: h1 is called localhost;"),
        (("one", "two"), "localhost", ""),
    ],
)
def test_hosts_with_the_name_of_another_node_are_named_before_they_are_changed(
    monkeypatch: pytest.MonkeyPatch, names: tuple[str, str], of_node: str, shared: str
) -> None:
    def inspect(addition: adding.Addition, *_: object) -> None:
        addition._other_nodes = [Peer(of_node, "192.0.2.9", is_manager=True, node_id="n")]
        addition._peers = {host: Peer(host.name, "", is_manager=False) for host in addition.hosts}

    def change(*_: object, **__: object) -> None:
        raise StackError("the first change")

    called = dict(zip(("h1", "h2"), names, strict=True))
    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: False)
    monkeypatch.setattr(Host, "run", lambda host, _: f"{called[host.name]}\n")
    monkeypatch.setattr(adding, "membership", lambda _: {})
    monkeypatch.setattr(adding.Addition, "_inspect_hosts", inspect)
    monkeypatch.setattr(adding.Addition, "_copy_package_and_test_ports", change)
    request = adding.Request(
        {Destination(one): "" for one in called}, None, 0, declines_encryption=True
    )
    said: list[str] = []
    with open_fleet() as fleet, pytest.raises(StackError, match="the first change"):
        adding.Addition(fleet, None, request, said.append).run(None, print, said.append)
    assert said[1:] == (["Go on with these names?"] if shared else [])
    assert shared in "".join(said)
