"""A migration, its undo and its end are killed before each of their steps, and run again.

The server checks between all steps that no project runs on both sides, and that a side which
serves has all orders. `tests/e2e/migrate/test_migrate.py` kills the real command.
"""

import contextlib
import itertools
from collections.abc import Callable, Iterator

import pytest

from stack.errors import RolledBack, StackError
from stack.features.migrate import switch
from stack.features.migrate.project_switch import Server
from tests.unit.stack.migrate.switched_server import SwitchedServer


def migrate(server: Server) -> None:
    switch.migrate(server, discards_files=False)


def migrate_in_vain(server: Server) -> None:
    with pytest.raises(RolledBack):
        migrate(server)


def migrated(server: SwitchedServer) -> None:
    migrate(server.server)


def with_failing_front(server: SwitchedServer) -> None:
    server.projects["front"].fails_as_stack = True


def killed_at_each_step(
    monkeypatch: pytest.MonkeyPatch,
    run: Callable[[Server], object],
    prepare: Callable[[SwitchedServer], None] | None = None,
) -> Iterator[SwitchedServer]:
    """Yield a new server for each step of a run, on which the run was killed before that step."""
    for count in itertools.count():
        server = SwitchedServer(monkeypatch)
        if prepare is not None:
            prepare(server)
        if not server.is_killed(run, after_steps=count):
            assert count > len(server.projects)
            return
        yield server


def assert_only_compose_is_left(server: SwitchedServer) -> None:
    assert server.sides() == {"Compose"}
    assert server.records == {}
    assert all(project.volume is None for project in server.projects.values())


def test_a_second_run_finishes_a_killed_migration(monkeypatch: pytest.MonkeyPatch) -> None:
    for server in killed_at_each_step(monkeypatch, migrate):
        migrate(server.server)
        assert server.sides() == {"cluster"}
        assert all(project.is_blocked for project in server.projects.values())
        switch.finish(server.server)
        assert server.records == {}


def test_an_undo_ends_a_killed_migration(monkeypatch: pytest.MonkeyPatch) -> None:
    for server in killed_at_each_step(monkeypatch, migrate):
        switch.undo(server.server)
        assert_only_compose_is_left(server)


def test_a_failing_migration_ends_with_compose_wherever_it_is_killed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for server in killed_at_each_step(monkeypatch, migrate_in_vain, with_failing_front):
        migrate_in_vain(server.server)
        assert_only_compose_is_left(server)


def test_a_second_run_finishes_a_killed_undo(monkeypatch: pytest.MonkeyPatch) -> None:
    for server in killed_at_each_step(monkeypatch, switch.undo, migrated):
        switch.undo(server.server)
        assert_only_compose_is_left(server)


def test_a_migration_follows_a_killed_undo(monkeypatch: pytest.MonkeyPatch) -> None:
    for server in killed_at_each_step(monkeypatch, switch.undo, migrated):
        migrate(server.server)
        assert server.sides() == {"cluster"}


def test_a_second_run_removes_the_remaining_old_containers(monkeypatch: pytest.MonkeyPatch) -> None:
    for server in killed_at_each_step(monkeypatch, switch.finish, migrated):
        switch.finish(server.server)
        assert server.sides() == {"cluster"}
        assert server.records == {}
        assert not any(project.has_old_containers for project in server.projects.values())


def test_no_undo_removes_a_stack_whose_old_containers_are_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for server in killed_at_each_step(monkeypatch, switch.finish, migrated):
        with contextlib.suppress(StackError):
            switch.undo(server.server)
        assert server.sides() in ({"cluster"}, {"Compose"})


def test_old_containers_stay_until_a_killed_migration_has_ended(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for server in killed_at_each_step(monkeypatch, migrate):
        with contextlib.suppress(StackError):
            switch.finish(server.server)
        assert all(project.has_old_containers for project in server.projects.values())
