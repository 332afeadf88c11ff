"""When backups are verified, and what is kept and said of the result."""

from msgspec.structs import replace

from cluster.features.backups.findings import restore_test_findings
from cluster.features.backups.rules.groups import desired_backups
from cluster.features.backups.rules.restore_tests import (
    due_restore_tests,
    next_restore_test,
    note_restore_test,
)
from cluster.locality.homes import homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import ServiceSpec, TaskSpec
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import RestoreTest, VolumeBackup, VolumeHome
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy
from tools.support.builders import make_cluster, make_node, make_service, make_state


def at(hours: float) -> Timestamp:
    return Timestamp(round((20_000 * 24 + hours) * 3600) * SECOND_NS)


BACKUP = VolumeBackup(volume="data", id="one", generation=at(12))


def backed_up_since_noon(
    times: str = "0 3 * * *", reported=(BACKUP,), node_state="ready"
) -> ClusterState:
    options = VolumeOptions(labels=BackupPolicy(backups=1, verify_at=times).labels())
    mounts = (Mount(source="data", target="/data", volume_options=options),)
    template = TaskSpec(container_spec=ContainerSpec(mounts=mounts))
    service = replace(make_service("db"), spec=ServiceSpec(name="db", task_template=template))
    keeper = replace(make_node("b", state=node_state), backups=reported)
    tx = Transaction(make_state(make_cluster(), make_node("a"), keeper, service), at(12))
    set_home(tx, "data", VolumeHome(node_id=NodeId("a"), node_name="a", generation=at(12)))
    return tx.state


def after_test(
    state: ClusterState, hours: float, result: RestoreTest, backup: VolumeBackup = BACKUP
):
    tx = Transaction(state, at(hours))
    note_restore_test(tx, [backup], result)
    return tx.state


def due(state: ClusterState, hours: float) -> Timestamp:
    return next_restore_test(state, "data", desired_backups(state)["data"], at(hours))


def said(state: ClusterState, hours: float) -> str:
    return " ".join(one.text for one in restore_test_findings(state, at(hours), lambda _: ""))


def test_a_restore_test_is_due_each_night_until_it_has_a_result_and_is_reported_when_late() -> None:
    state = backed_up_since_noon()
    assert due(state, 13) == due(state, 40) == at(27)
    assert not said(state, 32)
    assert "has not taken place" in said(state, 34)
    assert due(after_test(state, 34, RestoreTest()), 35) == at(51)


def test_restore_tests_keep_their_distance_and_survive_a_clock_that_was_ahead() -> None:
    state = backed_up_since_noon("@every 1s")
    assert due(after_test(state, 13, RestoreTest()), 13) > at(13.8)
    assert due(after_test(state, 99_999, RestoreTest()), 14) == at(14)


def test_a_failure_keeps_the_time_of_the_last_restore_test_that_worked() -> None:
    state = after_test(backed_up_since_noon(), 27, RestoreTest(reached="healthy"))
    state = after_test(state, 51, RestoreTest(error="no\nluck" + "!" * 10**6))
    result = homes_of(state)["data"].restore_test
    assert result is not None
    assert (result.worked_at, result.reached, len(result.error)) == (at(27), "healthy", 600)
    assert "failed: no luck" in said(state, 52)
    assert not said(after_test(state, 53, RestoreTest()), 54)


def test_the_restore_test_of_former_data_does_not_count() -> None:
    former = VolumeBackup(volume="data", id="old", generation=at(1))
    assert (
        homes_of(after_test(backed_up_since_noon(), 27, RestoreTest(), former))["data"].restore_test
        is None
    )


def test_a_restore_test_without_a_result_is_tried_again_after_five_minutes() -> None:
    state = backed_up_since_noon()
    assert due_restore_tests(state, {}, at(26), 0) == []
    assert due_restore_tests(state, {}, at(27), 0) == ["data"]
    assert due_restore_tests(state, {"data": 10}, at(28), 309) == []
    assert due_restore_tests(state, {"data": 10}, at(28), 310) == ["data"]


def test_a_restore_test_waits_until_a_ready_node_has_reported_a_backup() -> None:
    assert due_restore_tests(backed_up_since_noon(reported=()), {}, at(27), 0) == []
    assert due_restore_tests(backed_up_since_noon(node_state="down"), {}, at(27), 0) == []
