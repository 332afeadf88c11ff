"""A deployment is refused where an older leader would store keys for backups and ignore them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli


@pytest.mark.parametrize(
    ("keys", "known", "lack"),
    [
        ("backups: 1", (), "asks for backups, which this cluster does not make"),
        ("backups: 1", ("Copies",), ""),
        (
            "backups: 1, keep_days: 30",
            ("Copies",),
            "has keep_days, which this cluster does not know",
        ),
        ("backups: 1, keep_days: 30", ("Copies", "KeepDays"), ""),
        (
            "backups: 1, before_deploy: true",
            ("Copies", "KeepDays"),
            "has before_deploy, which this cluster does not know",
        ),
    ],
)
def test_the_leader_must_know_each_key(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, keys: str, known: tuple[str, ...], lack: str
) -> None:
    answer = cli.engine.answer

    def with_volumes(method: str, path: str, *more: Any) -> Any:
        if path.endswith("/stackyard/volumes"):
            return dict.fromkeys(("Volumes", *known), ())
        return answer(method, path, *more)

    monkeypatch.setattr(cli.engine, "answer", with_volumes)
    Path("docker-compose.yml").write_text(
        f"services: {{db: {{image: i, volumes: [up:/a]}}}}\nvolumes: {{up: {{x-stack: {{{keys}}}}}}}"
    )
    cli(*DEPLOY, code=1 if lack else 0)
    assert (f"volume shop_up {lack}: install this release" in cli.err) == bool(lack)
