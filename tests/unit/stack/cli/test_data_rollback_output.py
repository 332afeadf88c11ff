"""What `stack rollback --with-data` prints."""

from typing import Any
from unittest.mock import MagicMock

import pytest

from stack.deploy.data.data_rollback import DataPlan
from stack.deploy.data.stepwise_rollback import DataRestore
from stack.deploy.events import BackupEvent
from tests.unit.stack.cli.command_line import Cli

PLAN = DataPlan("shop", 1, "pin", ["shop_data"], [], no_backup=False)


def test_a_dry_run_says_that_nothing_was_changed(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stack.cli.stacks.history.plan_data_rollback", lambda *_, **__: PLAN)
    assert cli("rollback", "shop", "--with-data", "--dry-run", "--output", "json") == ""
    assert cli.err == "Nothing was changed.\n"


def test_a_stopped_service_is_reported_once(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop(_client: Any, _specs: Any, report: Any, *_: Any, **__: Any) -> None:
        report("shop_db")

    monkeypatch.setattr("stack.deploy.data.stepwise_rollback.stop_services", stop)
    monkeypatch.setattr("stack.deploy.data.stepwise_rollback.follow_backup_job", MagicMock())
    client = MagicMock()
    begun = {"FormerRevision": 2, "NeedsBackup": True, "Dumping": [], "Stop": ["shop_db"]}
    client.request.return_value = {**begun, "ID": "job"}
    events: list[Any] = []
    DataRestore(client, PLAN, MagicMock(), events.append, 1).run()
    assert events.count(BackupEvent(message="shop_db stopped")) == 1


@pytest.mark.parametrize(
    ("needs_backup", "told"), [(True, "start again"), (False, "services stay stopped: run")]
)
def test_with_older_managers_an_interrupt_leaves_nothing_stopped_unsaid(
    monkeypatch: pytest.MonkeyPatch, needs_backup: bool, told: str
) -> None:
    stop = MagicMock(side_effect=KeyboardInterrupt)
    monkeypatch.setattr("stack.deploy.data.stepwise_rollback.stop_services", stop)
    client = MagicMock()
    begun = {"FormerRevision": 2, "NeedsBackup": needs_backup, "Dumping": [], "Stop": []}
    client.request.return_value = begun
    events: list[Any] = []
    with pytest.raises(KeyboardInterrupt):
        DataRestore(client, PLAN, MagicMock(), events.append, 1).run()
    assert told in events[-1].message
    assert client.roll_back_stack.called == needs_backup
