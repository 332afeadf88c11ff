"""What an upgrade decides in races that real hosts do not show at will, and before it begins."""

import contextlib
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from stack.errors import StackError
from stack.hosts import restarts, upgrade
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host, HostError


class Managers:
    """The client of three managers, and their installations."""

    endpoint = SimpleNamespace(scheme="tcp")

    def __init__(self) -> None:
        self.versions = {"a": "1", "b": "1", "c": "1"}
        self.features: dict[str, list[str]] = {}
        self.leader = "a"
        self.restarted: list[str] = []
        self.on_question: Callable[[str], None] = lambda _: None

    def node(self, name: str) -> Any:
        engine = {"Plugins": [{"Type": "Network", "Name": "stackyard"}]}
        return {
            "ID": name,
            "Spec": {"Labels": {"com.stackyard.ssh": name}},
            "Description": {
                "StackdVersion": self.versions[name],
                "Engine": engine,
                "Features": self.features.get(name),
            },
            "Status": {"State": "ready"},
            "ManagerStatus": {"Leader": name == self.leader, "Reachability": "reachable"},
        }

    def nodes(self) -> list[Any]:
        return [self.node(name) for name in self.versions]

    def info(self) -> Any:
        return {}

    cluster = info

    def unlock_key(self) -> str:
        return ""

    def another(self) -> Any:
        return contextlib.nullcontext(self)

    def installed_on(self, host: Host, name: str) -> Any:
        def replace_by(_: str, **__: bool) -> None:
            self.versions[name] = "2"
            self.features[name] = ["code-new"]
            self.restarted.append(name)

        return SimpleNamespace(
            host=host,
            programs="/opt/1/bin",
            replace_by=replace_by,
            ask_manager=lambda _: self.on_question(name),
            processes=str,
            remove_older_packages=str,
        )


def run(managers: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restarts, "installed_on", managers.installed_on)
    monkeypatch.setattr(restarts, "STEADY_S", 0)
    monkeypatch.setattr(upgrade, "read_listings", lambda _: ("", ""))
    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: False)
    packages: Any = SimpleNamespace(
        version="2", codes={"new"}, fitting=str, bring=lambda _: "/opt/2"
    )
    with Fleet(lambda *_: None, str, may_ask=False) as fleet:
        one = upgrade.Upgrade(managers, fleet, packages, batch=1, timeout_s=0)
        one.survey(managers.nodes(), (), "")
        one.bring()
        one.restart_all()


def test_a_manager_that_is_elected_while_others_are_asked_comes_last(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    managers = Managers()

    def elect(name: str) -> None:
        if managers.restarted and name == "a":
            managers.leader = "c"

    managers.on_question = elect
    run(managers, monkeypatch)
    assert managers.restarted == ["b", "a", "c"]


def test_another_build_of_the_same_version_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    managers = Managers()
    managers.versions = dict.fromkeys("abc", "2")
    managers.features = {"a": ["code-old"], "b": ["code-new"], "c": []}
    run(managers, monkeypatch)
    assert managers.restarted == ["a"]


def test_no_manager_restarts_while_another_is_dead_and_still_listed_as_ready(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    managers = Managers()

    def die(name: str) -> None:
        if managers.restarted and name == "a":
            raise HostError("the connection was lost")

    managers.on_question = die
    with pytest.raises(StackError, match="stopped, as manager a does not answer"):
        run(managers, monkeypatch)
    assert managers.restarted == ["b"]
