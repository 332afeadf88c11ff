"""Backs a volume up over simulated days."""

import os

import pytest
from msgspec.structs import replace

from cluster.features.backups.convert import backups_json
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.rules.groups import backup_sets
from cluster.features.backups.rules.shrinking import SHRUNK_FROM_BYTES
from cluster.features.backups.rules.thinning import DAY_NS, HOUR_NS
from cluster.locality.homes import homes_of, set_home
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import RestoreTest
from cluster.runtime.clock import SystemClock
from stack.engine_api.kept_reasons import reasons_text
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab


class Days(SystemClock):
    """The leader's clock, and what a user does on its days."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.first = lab, (super().now() // DAY_NS - 100) * DAY_NS
        self.at = self.first
        lab.runs._clock = lab.runs.freezer._clock = lab.store.clock = self

    def now(self) -> Timestamp:
        return Timestamp(self.at)

    async def run(self, day: int, hour: int = 12, *, changes: bool = True) -> str:
        """Back up at that time, and return the ID of the newest backup of `data`."""
        self.at = self.first + day * DAY_NS + hour * HOUR_NS
        for name in self.lab.names if changes else ():
            (self.lab.a.data(name) / "written").write_text(f"day {day}, {hour} h")
            os.utime(self.lab.a.data(name) / "written", ns=(self.at, self.at))
        assert await self.lab.back_up() == ""
        return backup_sets(self.lab.store.view(), self.lab.names)[0].backups[0].id

    def kept(self) -> dict[tuple[str, int, int], str]:
        """The reasons of the backups of `data` by node, day and hour."""
        listed = backups_json(self.lab.store.view(), self.now())[0]
        why = {(b["Node"], b["ID"]): b["KeptAs"] for b in listed["Kept"] + listed.get("Older", [])}
        return {
            (node, *divmod((one.taken_at - self.first) // HOUR_NS, 24)): reasons_text(
                why[node, one.id]
            )
            for node, one in self.lab.backups()
        }

    async def restore(self, backup_id: str, name: str = "data") -> None:
        await self.lab.restore(self.lab.plan(backup_id, name))

    async def verified(self) -> None:
        at = backup_sets(self.lab.store.view(), self.lab.names)[0].taken_at
        test = RestoreTest(at=at, worked_at=at, taken_at=at)
        for name, home in homes_of(self.lab.store.view()).items():
            done = replace(home, restore_test=test)
            await self.lab.store.update(lambda tx, n=name, h=done: set_home(tx, n, h))

    def findings(self) -> list[str]:
        return [
            f"{f.text}: {f.remedy}"
            for f in backup_findings(
                self.lab.store.view(), self.now(), self.lab.runs.turns.backup_delay
            )
        ]


@pytest.fixture
def names() -> tuple[str, ...]:
    """One volume, unless a test is about a group: a second one doubles the cost of each run."""
    return NAMES[:1]


@pytest.fixture
def size_bytes() -> int:
    return 2 * SHRUNK_FROM_BYTES


@pytest.fixture
def days(lab: Lab) -> Days:
    return Days(lab)
