"""Older nodes set nothing aside, so a restore first backs their data up, if it can."""

from __future__ import annotations

import asyncio
import re
from unittest.mock import AsyncMock

import pytest

from cluster.errors import FailedPrecondition
from cluster.features.backups.leader import restores
from cluster.features.backups.rules.groups import is_current
from cluster.locality.homes import homes_of
from cluster.model.volumes.volume_recovery import FEATURE as RECOVERY
from cluster.store.backup_pins import pins_in
from cluster.store.formats import FORMAT_FEATURES
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_days import (
    Days,
    add_features,
    days,
    names,
    size_bytes,
)
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab

__all__ = ["days", "names", "size_bytes"]

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def older_node(lab: Lab, days: Days) -> None:
    add_features(lab, "a", RECOVERY, *FORMAT_FEATURES)


@needs_root
@pytest.mark.parametrize("names", [NAMES])
async def test_the_printed_command_undoes_a_restore(lab: Lab, days: Days) -> None:
    lab.ask(backups=1, keep_days=0)  # an ordinary run would replace the chosen backup
    chosen = await days.run(0)
    before = lab.present()
    (lab.a.data("logs") / "late").write_text("in no backup")  # a run would renew that of "data"
    replaced = lab.present()

    await days.restore(chosen)
    await lab.report()
    assert lab.present() == before
    home = homes_of(lab.store.view())["data"]
    assert [one.id for _, one in lab.backups() if is_current(one, home)] == [chosen]
    assert not pins_in(lab.store.view()), "a pin would prevent a downgrade"

    [undo] = re.findall(r"`stack backup restore data --id (\w+)`", " ".join(lab.said))
    await days.run(1)
    await days.restore(undo)
    assert lab.present() == replaced


@needs_root
@pytest.mark.parametrize("obstacle", ["cannot be read", "within"])
async def test_a_restore_goes_on_without_a_backup(
    lab: Lab, days: Days, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    chosen = await days.run(0)
    before = lab.present()
    for file in lab.a.data().iterdir():
        file.unlink()
    if obstacle == "within":
        monkeypatch.setattr(restores, "_BACKUP_MINUTES", 0.001)
        monkeypatch.setattr(lab.runs.freezer, "describe", lambda *_, **__: asyncio.Event().wait())
    else:
        failing = AsyncMock(side_effect=FailedPrecondition(obstacle))
        monkeypatch.setattr(lab.runs.freezer, "describe", failing)

    await days.restore(chosen)
    assert lab.present() == before
    [warning] = [line for line in lab.said if line.startswith("warning: the present data was not")]
    assert obstacle in warning


@needs_root
async def test_the_question_says_which_writes_are_lost(lab: Lab, days: Days) -> None:
    chosen = await days.run(0)
    for backs_up in (True, False):
        text = " ".join(lab.control.restores.consequences(lab.plan(chosen, keeps_former=backs_up)))
        assert ("is backed up first" in text) == backs_up
        assert "is deleted, and a failure may leave only some volumes restored" in text
