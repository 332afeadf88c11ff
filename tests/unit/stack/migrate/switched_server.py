"""A server in memory, on which the real `switch`, `way_back` and `record` run.

Each function that would change an engine, a cluster or a disk is a step here. A run can be killed
before any step. Between two steps, each side that runs acknowledges an order.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from stack.engine_api.losses import Consent
from stack.errors import NotConverged
from stack.features.migrate import (
    anonymous_data,
    old_containers,
    placement,
    record,
    shared_networks,
    start_blocks,
    switch,
    way_back,
)
from stack.features.migrate.project_switch import Server
from stack.features.migrate.record import Record

PROJECTS = ("shop", "front")
"""A group, in the order in which it starts."""


class Killed(BaseException):
    """Ends a run as SIGKILL does: no `except Exception` sees it."""


@dataclass
class Project:
    """A project with a file of orders, which is copied into a volume of its stack and back."""

    runs_with_compose: bool = True
    has_old_containers: bool = True
    is_blocked: bool = False
    runs_as_stack: bool = False
    fails_as_stack: bool = False
    file: list[int] = field(default_factory=list)
    volume: list[int] | None = None
    acknowledged: list[int] = field(default_factory=list)

    def take_order(self) -> None:
        assert not (self.runs_with_compose and self.runs_as_stack), "both sides run"
        if self.runs_with_compose:
            orders = self.file
        elif self.runs_as_stack and self.volume is not None:
            orders = self.volume
        else:
            return
        assert orders == self.acknowledged, "a side serves without all orders"
        number = len(orders)
        orders.append(number)
        self.acknowledged.append(number)


class SwitchedServer:
    """The projects, their records, and the count of steps."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.projects = {name: Project() for name in PROJECTS}
        self.records: dict[str, bytes] = {}
        self._steps_left: int | None = None
        client: Any = SimpleNamespace(
            consent=Consent(),
            info=lambda: {"Swarm": {"NodeID": "node"}},
            break_lease=_nothing,
            stack_services=self._services,
        )
        host: Any = SimpleNamespace(name="h1", run=self._read_record)
        unused: Any = None
        self.server = Server(host, unused, client, unused, PROJECTS, timeout_s=1)
        self._replace_steps(monkeypatch)

    def is_killed(self, run: Callable[[Server], object], *, after_steps: int) -> bool:
        """Kill a run after some steps, and return whether it had more of them."""
        self._steps_left = after_steps
        try:
            run(self.server)
        except Killed:
            return True
        finally:
            self._steps_left = None
        return False

    def sides(self) -> set[str]:
        """Return who serves the projects, after checking that each has all its orders."""
        sides = set()
        for project in self.projects.values():
            project.take_order()
            if project.runs_with_compose:
                sides.add("Compose")
            elif project.runs_as_stack:
                sides.add("cluster")
            else:
                sides.add("nobody")
        return sides

    def step(self, name: str, **changes: object) -> None:
        """Change the attributes of a project, unless the run is killed first."""
        for project in self.projects.values():
            project.take_order()
        if self._steps_left is not None:
            if self._steps_left == 0:
                raise Killed
            self._steps_left -= 1
        for attribute, value in changes.items():
            setattr(self.projects[name], attribute, value)

    def _replace_steps(self, monkeypatch: pytest.MonkeyPatch) -> None:
        replaced: dict[object, dict[str, object]] = {
            record: {"write_file": self._write_record, "remove_file": self._remove_record},
            switch: {
                "inspect_containers": _nothing,
                "survey": _survey,
                "obstacles": _nothing,
                "ProjectSwitch": lambda _, found, *__: _Switch(self, found.facts),
                "RolloutWatch": lambda _, name, *__: _Watch(self.projects[name]),
                "specs_of": _nothing,
                "wait_for_routes": _nothing,
            },
            way_back: {
                "ReturnedData": lambda _, __, stored: _Data(self, stored.project),
                "StackLease": SimpleNamespace(acquire=_lease),
                "remove_stack": lambda _, name, **__: self.step(name, runs_as_stack=False),
                "taken_ports": _nothing,
                "moved_data": _nothing,
            },
            old_containers: {
                "stop_containers": self._stop,
                "start_containers": self._start,
                "remove_containers": lambda _, name: self.step(name, has_old_containers=False),
                "present_containers": _nothing,
                "remove_networks": _nothing,
                "restore_networks": _nothing,
                "wait_for_tasks_to_end": _nothing,
            },
            start_blocks: {
                "block_starts": lambda _, stored: self.step(stored.project, is_blocked=True),
                "allow_starts": lambda _, stored: self.step(stored.project, is_blocked=False),
            },
            shared_networks: {
                "read_shared_networks": _nothing,
                "network_obstacles": _nothing,
                "create_networks": _nothing,
                "remove_networks": _nothing,
                "other_users": _nothing,
            },
            anonymous_data: {"take_back": _nothing, "remove_emptied": _nothing},
            placement: {"release": _nothing},
        }
        for module, functions in replaced.items():
            for name, function in functions.items():
                monkeypatch.setattr(module, name, function)

    def _services(self, name: str) -> list[dict[str, object]]:
        return [{"Spec": {}}] if self.projects[name].runs_as_stack else []

    def _read_record(self, _script: str, path: str) -> str:
        return self.records.get(Path(path).stem, b"").decode()

    def _write_record(self, path: Path, content: bytes) -> None:
        self.step(path.stem)
        self.records[path.stem] = content

    def _remove_record(self, path: Path) -> None:
        self.step(path.stem)
        del self.records[path.stem]

    def _stop(self, _engine: object, records: Sequence[Record]) -> None:
        for stored in reversed(records):
            self.step(stored.project, runs_with_compose=False)

    def _start(self, _engine: object, records: Sequence[Record], _timeout_s: float) -> list[str]:
        for stored in records:
            project = self.projects[stored.project]
            assert project.has_old_containers
            assert not project.is_blocked
            self.step(stored.project, runs_with_compose=True)
        return []


class _Switch:
    """Stands for `ProjectSwitch`."""

    def __init__(self, server: SwitchedServer, facts: Any) -> None:
        self.facts = facts
        self._server = server
        self._name: str = facts.compose.name
        self.stage = PROJECTS.index(self._name)

    def check_cluster(self) -> None:
        project = self._server.projects[self._name]
        assert not project.runs_as_stack
        assert project.volume is None, "an earlier run has left its data in the cluster"

    def store_images(self) -> None:
        self._server.step(self._name)

    def prepare(self) -> None:
        new = Record(
            project=self._name,
            directory=f"/srv/{self._name}",
            home="/root",
            phase="preparing",
            containers=(),
            needs={},
            networks=(),
            anonymous=(),
            images={},
            partners=tuple(name for name in PROJECTS if name != self._name),
            stage=self.stage,
        )
        record.enter_phase(new, "preparing")

    def check_unchanged(self) -> None:
        self._server.step(self._name)

    def deploy(self) -> None:
        self._server.step(self._name, volume=list(self._server.projects[self._name].file))
        self._server.step(self._name, runs_as_stack=True)


@dataclass
class _Watch:
    """Stands for `RolloutWatch`, with a deployment that has ended."""

    project: Project

    def look(self) -> bool:
        if self.project.fails_as_stack:
            raise NotConverged("a task has failed")
        return True


@dataclass
class _Data:
    """Stands for `ReturnedData`."""

    server: SwitchedServer
    name: str

    def move_here(self) -> None:
        self.server.step(self.name)

    def check_room(self) -> None:
        self.server.step(self.name)

    def copy_to_paths(self) -> None:
        volume = self.server.projects[self.name].volume
        if volume is not None:
            self.server.step(self.name, file=[])  # a copy that has only begun
            self.server.step(self.name, file=list(volume))

    def remove_volumes(self) -> None:
        if self.server.projects[self.name].volume is not None:
            self.server.step(self.name, volume=[])  # a removal that has only begun
            self.server.step(self.name, volume=None)


def _survey(_host: object, name: str, _shown: object) -> SimpleNamespace:
    return SimpleNamespace(facts=SimpleNamespace(compose=SimpleNamespace(name=name)))


@contextlib.contextmanager
def _lease(*_: object, **__: object) -> Iterator[SimpleNamespace]:
    yield SimpleNamespace(poller=None)


def _nothing(*_: object, **__: object) -> tuple[()]:
    return ()
