"""Backups and snapshots expire if a restore has given up their data, and only then."""

import pytest
from msgspec.structs import replace

from cluster.features.backups.rules.expiry import MAX_GENERATIONS
from cluster.features.backups.rules.groups import left_backups
from cluster.features.backups.rules.offsite_retention import unkept_snapshots
from cluster.features.backups.rules.thinning import DAY_NS, HOUR_NS
from cluster.features.backups.stale_findings import stale_findings
from cluster.locality.homes import homes_of
from cluster.locality.replaced_data import MAX_RECORDS, note_copy
from cluster.model.volumes.backup_pin import BackupPin
from cluster.model.volumes.offsite import Destination, Offsite, OffsiteSnapshot, Saved
from cluster.model.volumes.volume import BackupSize, RestoreTest
from cluster.store.transaction import Transaction
from tests.unit.cluster.features.backups.backup_history import MINUTE_NS, History


def severities(history: History) -> list[str]:
    return [one.severity for one in stale_findings(history.state, history.now)]


@pytest.mark.parametrize(("keep_days", "days"), [(3, 7), (20, 20)])
def test_what_a_restore_gives_up_stays_for_some_days(keep_days: int, days: int) -> None:
    history = History(keep_days=keep_days)
    origin, _, last = (history.run(HOUR_NS) for _ in range(3))
    history.restore(origin)
    history.run(HOUR_NS)
    assert len(history.backups()) == 4, "the user may want to try the next hour"
    history.run((days - 1) * DAY_NS)
    assert [backup for _, backup in left_backups(history.state)] == [last]
    assert severities(history) == []
    history.run(DAY_NS)
    assert not list(left_backups(history.state))
    assert origin in history.backups()


@pytest.mark.parametrize("why", ["no new backup", "a failed test", "a pin", "a failover"])
def test_when_replaced_data_stays(why: str) -> None:
    history = History()
    origin, last = (history.run(DAY_NS) for _ in range(2))
    if why == "a failover":  # the node with the last backup was away
        node = history.state.node("a")
        history.store.put(replace(node, status=replace(node.status, state="down")))
    history.restore(origin)
    if why == "a failed test":
        history.set_home(restore_test=RestoreTest(error="it does not start"))
    if why == "a pin":
        pin = BackupPin(
            id="p", occasion="manual", made_at=0, until=0, moments={"data": last.taken_at}
        )
        history.store.put(replace(history.state.cluster, backup_pins=(pin,)))
    history.run(40 * DAY_NS, failed=["data"] if why == "no new backup" else [])
    assert last in history.backups()
    assert "warning" not in severities(history)


def test_data_that_nobody_has_given_up_stays_and_its_warning_ends() -> None:
    history = History()
    only = history.run(DAY_NS)
    history.restore(only)
    history.set_home(origin=None)  # the volume is deleted before its next backup
    history.run(HOUR_NS)
    assert severities(history) == ["warning"]
    for _ in range(2 * MAX_GENERATIONS):
        history.restore(None)
        history.run(HOUR_NS)
    history.run(400 * DAY_NS)
    assert only in history.backups()
    assert severities(history) == ["note"]


def test_a_volume_without_backups_loses_only_its_extra_ones() -> None:
    history = History()
    *_, last = (history.run(HOUR_NS) for _ in range(5))
    history.ask(backups=0)
    history.now += 400 * DAY_NS
    history.expire()
    assert history.backups() == [last]


def test_many_rollbacks_neither_fill_a_disk_nor_push_out_lasting_data() -> None:
    history = History(keep_days=0)
    origin = history.run(HOUR_NS)
    history.restore(origin)
    lasting = []
    for _ in range(MAX_GENERATIONS + 1):
        lasting.append(history.run(DAY_NS))
        history.restore(origin)
    for _ in range(60):
        last = history.run(MINUTE_NS)
        history.restore(origin)
    history.expire()
    assert history.backups() == [origin, *lasting, last]
    assert len(homes_of(history.state)["data"].replaced) < 2 * MAX_RECORDS


def test_the_same_holds_where_only_the_rollbacks_make_backups() -> None:
    history = History()
    origin = history.run(HOUR_NS)
    copies = []
    for used_ns in (0, 2 * HOUR_NS, *[0] * 30):
        history.now += used_ns
        history.restore(origin)
        at = history.now
        copies.append(replace(origin, id=f"c{at}", generation=at, same_since=at, taken_at=at))
        tx = Transaction(history.state, at)
        note_copy(tx, copies[-1], is_of_replaced=True)
        history.store.put(tx.state.cluster)
        history.report(copies[-1:])
        history.expire()
    assert history.backups() == [origin, *copies[:2], *copies[2 - MAX_GENERATIONS :]]


def unkept(history: History, found, of_peers=(), saved=None, **keep: int) -> list[OffsiteSnapshot]:
    setting = Offsite(destination=Destination(), key="", line=2, keep=keep, saved=saved or {})
    history.store.put(replace(history.state.cluster, offsite=setting))
    return unkept_snapshots(
        history.state, "data", found, line=found[-1].line, of_peers=of_peers, now=history.now
    )


def snapshot(history: History, after_ns: int) -> OffsiteSnapshot:
    backup = history.run(after_ns)
    return OffsiteSnapshot(at=backup.taken_at, line=backup.generation)


def test_snapshots_of_replaced_data_join_the_schedule_after_a_week() -> None:
    history = History()
    of_former_cluster = OffsiteSnapshot(at=history.now, line=1)
    of_deleted_volume = snapshot(history, HOUR_NS)
    history.set_home(generation=0)
    replaced = [snapshot(history, HOUR_NS) for _ in range(2)]
    history.restore(None)
    found = [of_former_cluster, of_deleted_volume, *replaced, snapshot(history, 6 * DAY_NS)]
    assert unkept(history, found, last=1) == []
    history.now += DAY_NS
    assert unkept(history, found, daily=2) == replaced[:1]
    assert unkept(history, found, last=1) == replaced


def test_the_last_whole_run_of_an_hour_and_the_last_full_snapshot_stay() -> None:
    history = History()
    found = [snapshot(history, MINUTE_NS) for _ in range(4)]
    assert unkept(history, found, [{found[1].at}], hourly=1) == [found[0], found[2]]
    full = BackupSize(at=found[0].at + 1, size_bytes=1)
    saved = {"data": Saved(at=found[-1].at, is_dump=False, before_shrinking=(full,))}
    assert unkept(history, found, saved=saved, last=1) == found[1:3]
