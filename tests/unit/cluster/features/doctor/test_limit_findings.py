"""Warnings about the limits that tasks have from their nodes."""

from msgspec.structs import replace

from cluster.features.doctor.findings.cluster import findings
from cluster.model.messages.diagnosis import TaskLimits
from tests.unit.cluster.features.doctor.node_responses import NOW, A, B, response
from tools.support.builders import make_service, make_state
from tools.support.identities import cluster_object


def found(a: TaskLimits, b: TaskLimits) -> list[tuple[str, str]]:
    web, empty = make_service("web"), response()
    responses = {
        node.id: replace(empty, content=replace(empty.content, limits={web.id: one, "gone": one}))
        for node, one in ((A, a), (B, b))
    }
    all_found = findings(make_state(cluster_object(), A, B, web), responses, NOW)
    return [(one.node, one.text) for one in all_found if one.check == "engine"]


def test_equal_or_unknown_limits_and_small_logs_are_no_finding() -> None:
    usual = TaskLimits(log_bytes=10**8, open_files=1024)
    assert found(usual, usual) == found(usual, TaskLimits()) == []


def test_a_large_log_and_the_node_with_fewer_files_are_named() -> None:
    assert found(TaskLimits(log_bytes=10**9, open_files=9000), TaskLimits(open_files=1024)) == [
        ("a", "service web: a log has 1 GB and no limit"),
        ("b", "service web: may open 1024 files here, and 9000 on a"),
    ]
