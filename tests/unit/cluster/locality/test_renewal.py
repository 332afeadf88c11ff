"""A volume that has only the project's files is made anew where its tasks can go on."""

import pytest
from msgspec.structs import replace

from cluster.locality.homes import begin_transfer, homes_of, release_volume, use_volume
from cluster.locality.renewal import is_renewable
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import VolumeHold
from cluster.orchestrator.node_removal import drop_node
from cluster.orchestrator.restored_state import begin_restored
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.path_records import Content
from tests.simulation.storage_hosts import START_FIRST, one_writer
from tests.support.storage_cases import mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts, having, path, with_files

CONF = path("conf")


def with_proxy(
    content: Content = "given", nodes: str = "abc", **settings: object
) -> ReportingHosts:
    model = ReportingHosts(nodes)
    model.deploy(with_files("proxy", CONF, **settings))
    assert model.where("proxy") == "a"
    model.report("a", having("conf", content))
    return model


def test_a_service_leaves_a_lost_node_that_has_only_the_files_of_the_project() -> None:
    model = with_proxy()
    model.lose("a")
    assert (model.where("proxy"), model.home("conf"), model.left()) == ("b", "b", [("conf", "a")])
    model.restore_node("a")
    model.run_for(60)
    assert [task.node_id for task in model.wanted("proxy")] == ["b"] == list(model.where("proxy"))


@pytest.mark.parametrize("content", ["written", "empty", ""])
def test_any_other_content_waits_for_its_node_and_names_a_way_out(content: Content) -> None:
    model = with_proxy(content)
    model.lose("a")
    assert "bring a back, or begin without its data: `stack volume use conf NODE`" in model.why(
        "proxy"
    )
    assert not model.left()


def test_without_an_archive_or_with_a_failover_nothing_is_made_anew() -> None:
    fenced = path("conf", BackupPolicy(backups=1, failover_after_s=30))
    for service in (mounting("proxy", CONF), with_files("proxy", fenced)):
        model = ReportingHosts()
        model.deploy(service)
        model.report("a", having("conf", "given"))
        model.lose("a")
        assert model.where("proxy") == ""


def test_a_node_that_is_well_keeps_the_volume_through_updates_and_a_pause() -> None:
    model = with_proxy()
    model.deploy(mounting("busy", on="a", replicas=3), with_files("proxy", CONF, image="proxy:2"))
    assert model.where("proxy") == "a"
    model.set_node("a", availability="pause")
    model.deploy(with_files("proxy", CONF, image="proxy:3"))
    assert (model.home("conf"), model.left()) == ("a", [])


def test_nothing_is_given_up_while_no_other_node_takes_the_task() -> None:
    model = with_proxy(on="a")
    model.lose("a")
    assert (model.home("conf"), model.left()) == ("a", [])
    model.restore_node("a")
    model.run_for(60)
    assert model.where("proxy") == "a"


def test_the_last_report_outlives_the_removal_of_its_node() -> None:
    model = with_proxy()
    model.do(lambda tx: drop_node(tx, model.node("a")))
    assert (model.where("proxy"), model.left()) == ("b", [("conf", "a")])


def test_on_a_drain_the_old_task_stops_first() -> None:
    model = with_proxy(image="slow", update=START_FIRST)
    model.checks.append(one_writer)
    model.set_node("a", availability="drain")
    model.run_for(60)
    assert (model.where("proxy"), model.left()) == ("b", [("conf", "a")])


def test_a_write_that_is_reported_during_the_stop_wins() -> None:
    model = with_proxy(image="slow")
    (old,) = model.running("proxy")
    model.set_node("a", availability="drain")
    stopping = model.state.tasks.get(old.id)
    assert (stopping.is_wanted, stopping.status.state) == (False, TaskState.RUNNING)
    model.report("a", having("conf", "written"))
    model.run_for(60)
    assert "`stack volume move conf NODE`" in model.why("proxy")
    assert (model.home("conf"), model.left()) == ("a", [])


def test_data_that_has_just_moved_is_not_judged_by_an_earlier_report_of_its_new_node() -> None:
    model = with_proxy("written")
    hold = VolumeHold(id="move", reason="is being moved", node_id=model.node("a").id)
    model.do(lambda tx: begin_transfer(tx, "conf", model.node("a"), model.node("b"), hold))
    model.report("b", having("conf", "given"))
    model.do(lambda tx: release_volume(tx, "conf", hold.id, model.node("b")))
    model.lose("b")
    assert (model.where("proxy"), model.home("conf"), model.left()) == ("", "b", [])


def test_a_group_waits_for_its_data_and_then_follows_it() -> None:
    model = ReportingHosts()
    model.deploy(with_files("db", volume("data"), CONF), with_files("tool", CONF, path("more")))
    model.report("a", having("data"), having("conf", "given"), having("more", "given"))
    model.lose("a")
    assert "volume data is on a, which is down" in model.why("db")
    assert "the tasks that need volume data, and that is on a, which is down" in model.why("tool")
    assert not model.left()
    model.do(lambda tx: use_volume(tx, "data", model.node("c")))
    assert model.where("db", "tool") == "cc"
    assert model.left() == [("conf", "a"), ("more", "a")]


def test_a_group_follows_data_that_was_chosen_away_from_a_node_that_is_well() -> None:
    model = ReportingHosts()
    model.deploy(with_files("db", volume("data"), CONF), with_files("tool", CONF))
    model.report("a", having("data"), having("conf", "given"))
    model.deploy(with_files("db", volume("data"), CONF, replicas=0))
    model.do(lambda tx: use_volume(tx, "data", model.node("c")))
    model.deploy(with_files("db", volume("data"), CONF))
    assert model.where("db", "tool") == "cc"


def test_an_old_copy_is_never_taken_for_the_files_of_the_project() -> None:
    model = with_proxy(nodes="ab")
    model.report("b", having("conf", "written"))
    model.lose("a")
    assert "`stack volume rm --node b conf` deletes that" in model.why("proxy")
    model.report("b", removed="conf")
    model.run_for(60)
    assert model.where("proxy") == "b"


def test_a_task_returns_to_a_node_only_once_its_former_volume_is_set_aside() -> None:
    model = with_proxy(nodes="ab")
    model.lose("a")
    model.restore_node("a")
    model.lose("b")
    assert "a has a former volume conf, which is being set aside" in model.why("proxy")
    model.report("a", removed="conf")
    assert model.state.cluster is not None
    model.put(replace(model.state.cluster, left_volumes=()))
    model.run_for(60)
    assert model.where("proxy") == "a"


@pytest.mark.parametrize("has_backups", [False, True])
def test_a_restored_cluster_trusts_an_old_report_only_if_nothing_can_be_newer(
    *, has_backups: bool
) -> None:
    model = ReportingHosts()
    model.deploy(with_files("proxy", path("conf", BackupPolicy(backups=int(has_backups)))))
    model.report("a", having("conf", "given"))
    assert model.state.cluster is not None
    tx = Transaction(model.state, model.now)
    tx.update(model.state.cluster.begun_anew(7))
    begin_restored(tx)
    drop_node(tx, next(iter(tx.state.nodes)))
    assert homes_of(tx.state)["conf"].node_id == "a"
    assert not is_renewable(tx.state, "conf"), "b and c may have newer data"
    for node in list(tx.state.nodes):
        drop_node(tx, node)
    assert is_renewable(tx.state, "conf") is not has_backups
