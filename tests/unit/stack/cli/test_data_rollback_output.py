"""What `stack rollback --with-data` prints."""

from typing import Any
from unittest.mock import MagicMock

import pytest

from stack.deploy.data_rollback import DataPlan, DataRestore
from stack.deploy.events import BackupEvent
from tests.unit.stack.cli.command_line import Cli

PLAN = DataPlan("shop", 1, "pin", ["shop_data"], [], no_backup=False)


def test_a_dry_run_says_that_nothing_was_changed(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stack.cli.history.plan_data_rollback", lambda *_, **__: PLAN)
    assert cli("rollback", "shop", "--with-data", "--dry-run", "--output", "json") == ""
    assert cli.err == "Nothing was changed.\n"


def test_a_stopped_service_is_reported_once(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop(_client: Any, _specs: Any, report: Any, *_: Any, **__: Any) -> None:
        report("shop_db")

    monkeypatch.setattr("stack.deploy.data_rollback.stop_services", stop)
    monkeypatch.setattr("stack.deploy.data_rollback.follow_backup_job", MagicMock())
    client = MagicMock()
    begun = {"FormerRevision": 2, "NeedsBackup": True, "Dumping": [], "Stop": ["shop_db"]}
    client.request.return_value = {**begun, "ID": "job"}
    events: list[Any] = []
    DataRestore(client, PLAN, MagicMock(), events.append, 1).run()
    assert events.count(BackupEvent(message="shop_db stopped")) == 1
