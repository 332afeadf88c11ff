"""A deployment is refused where Docker Swarm would store keys for backups and ignore them."""

from pathlib import Path
from typing import Any

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli


@pytest.mark.parametrize("is_stackd", [True, False])
@pytest.mark.parametrize("keys", ["backups: 1", "backups: 1, keep_days: 30", "offsite: true"])
def test_only_stackd_gets_keys_for_backups(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, keys: str, is_stackd: bool
) -> None:
    answer = cli.engine.answer

    def with_volumes(method: str, path: str, *more: Any) -> Any:
        if is_stackd and path.endswith("/stackyard/volumes"):
            return {"Volumes": ()}
        return answer(method, path, *more)

    monkeypatch.setattr(cli.engine, "answer", with_volumes)
    Path("docker-compose.yml").write_text(
        f"services: {{db: {{image: i, volumes: [up:/a]}}}}\nvolumes: {{up: {{x-stack: {{{keys}}}}}}}"
    )
    cli(*DEPLOY, code=0 if is_stackd else 1)
    assert ("volume shop_up asks for backups, which" in cli.err) != is_stackd
    assert bool(cli.engine.services) == is_stackd
