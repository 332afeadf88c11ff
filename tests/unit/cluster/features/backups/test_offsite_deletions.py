"""A user cannot delete the off-site snapshot that a restore of the cluster would take."""

import pytest

from cluster.errors import FailedPrecondition
from cluster.features.backups.rules.offsite_retention import choose_to_delete
from cluster.model.volumes.offsite import CLUSTER, OffsiteSnapshot
from tests.unit.cluster.features.backups.backup_lab import Lab

FOUND = [OffsiteSnapshot(id="older"), OffsiteSnapshot(id="newest")]


async def test_the_newest_snapshot_stays_while_backups_are_made(lab: Lab) -> None:
    assert choose_to_delete(lab.store.view(), "data", FOUND, ()) == FOUND
    lab.ask(offsite=True)
    for name in ("data", CLUSTER):
        assert choose_to_delete(lab.store.view(), name, FOUND, ("o", "old")) == FOUND[:1]
        for wanted in ((), ("o", "new")):
            with pytest.raises(FailedPrecondition, match="newest snapshot must stay"):
                choose_to_delete(lab.store.view(), name, FOUND, wanted)
