"""The records of backups that earlier releases have stored keep their meaning."""

import pytest
from msgspec.structs import replace

from cluster.features.backups.restore_findings import restore_findings
from cluster.features.backups.rules import failover
from cluster.features.backups.rules.offsite import the_offsite
from cluster.features.backups.rules.offsite_retention import unkept_snapshots
from cluster.features.backups.rules.thinning import DAY_NS, HOUR_NS
from cluster.locality.homes import homes_of
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NodeId
from cluster.model.volumes.offsite import Destination, Offsite, OffsiteSnapshot, Saved
from cluster.model.volumes.volume import RestoreTest, VolumeHome
from cluster.store.audit_log import record_volume
from cluster.store.migrations import migrate
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from tests.unit.cluster.features.backups.backup_history import History
from tools.support.builders import make_cluster, make_state, seconds

SETTING = Offsite(destination=Destination(url="/there"), key="key", line=1, keep={"last": 1})
HOME = VolumeHome(node_id=NodeId("a"), node_name="a", generation=1)


def migrated(state: ClusterState) -> ClusterState:
    once = Transaction(state, seconds(100))
    migrate(once)
    twice = Transaction(once.state, seconds(200))
    migrate(twice)
    assert twice.state.cluster is once.state.cluster, "the second time changes nothing"
    return once.state


def state_with(setting: Offsite | None = None, home: VolumeHome = HOME) -> ClusterState:
    return make_state(replace(make_cluster(), offsite=setting, volume_homes={"data": home}))


def test_the_snapshot_from_before_a_volume_has_shrunk_stays() -> None:
    saved = Saved(
        at=seconds(40), size_bytes=1000, is_dump=False, shrunk_at=seconds(30), larger_bytes=10**7
    )
    state = migrated(state_with(replace(SETTING, saved={"data": saved})))
    found = [OffsiteSnapshot(at=seconds(at_s), line=1) for at_s in (10, 20, 30, 40)]
    times = [{snapshot.at for snapshot in found}]
    unkept = unkept_snapshots(state, "data", found, line=1, of_peers=times, now=seconds(100))
    assert [snapshot.at for snapshot in unkept] == [seconds(10), seconds(30)]
    assert not the_offsite(state).saved["data"].shrunk_at, "0.7.0 would list the snapshot twice"


def test_a_backup_stays_whose_restore_test_has_only_its_own_time() -> None:
    history = History(keep_days=0)
    history.run(HOUR_NS)
    tested_at = history.now + HOUR_NS
    verified = history.run(2 * HOUR_NS, changed=())
    history.set_home(restore_test=RestoreTest(at=tested_at, worked_at=tested_at))
    history.store.put(migrated(history.state).cluster)
    newest = history.run(DAY_NS)
    assert history.backups() == [verified, newest]


@pytest.mark.parametrize(
    "test", [None, RestoreTest(at=5, error="no luck"), RestoreTest(at=5, worked_at=5, taken_at=3)]
)
def test_other_restore_tests_stay_as_they_are(test: RestoreTest | None) -> None:
    home = replace(HOME, restore_test=test)
    assert homes_of(migrated(state_with(home=home)))["data"] == home


@pytest.mark.parametrize("listed", [None, (NodeId("a"),)])
def test_no_worker_stays_listed_for_the_credentials(listed: tuple[NodeId, ...] | None) -> None:
    state = migrated(state_with(replace(SETTING, older_nodes=listed)))
    assert the_offsite(state) == replace(SETTING, older_nodes=())


@pytest.mark.parametrize(
    ("action", "count"), [(failover.ACTION, 1), ("volume recover", 1), ("backup run", 0)]
)
def test_a_partial_failover_is_found_under_both_names_of_its_action(
    action: str, count: int
) -> None:
    history = History(failover_after_s=60)
    history.set_home(origin=history.run(HOUR_NS))
    tx = Transaction(history.state, history.now)
    record_volume(tx, CLUSTER_ITSELF, action, "data", deed="updated", node=None)
    found = [one.text for one in restore_findings(tx.state, history.now)]
    assert sum("the data of logs is of another moment" in text for text in found) == count
