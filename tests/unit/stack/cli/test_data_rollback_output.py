"""What `stack rollback --with-data` prints."""

from typing import Any

import pytest

from stack.deploy.data.data_rollback import DataPlan
from tests.unit.stack.cli.command_line import Cli

PLAN = DataPlan("shop", 1, "pin", ["shop_data"], [], no_backup=False)


def test_a_dry_run_says_that_nothing_was_changed(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stack.cli.stacks.history.plan_data_rollback", lambda *_, **__: PLAN)
    assert cli("rollback", "shop", "--with-data", "--dry-run", "--output", "json") == ""
    assert cli.err == "Nothing was changed.\n"


def test_a_leader_of_0_7_0_without_a_job_gets_no_change(cli: Cli) -> None:
    usual = cli.engine.answer
    methods = set()

    def answer(method: str, path: str, *more: Any) -> Any:
        methods.add(method)
        if not path.endswith("/data-rollback"):
            return usual(method, path, *more)
        plan = {"Revision": 1, "Backup": "pin", "Volumes": ["shop_data"], "Consequences": []}
        return {**plan, "Undo": "made", "HasJob": False}

    cli.engine.answer = answer
    cli("rollback", "shop", "--with-data", "--yes", code=1)
    assert "nothing was changed: run the command with the client of 0.7.0" in cli.err
    assert methods <= {"GET", "HEAD"}
