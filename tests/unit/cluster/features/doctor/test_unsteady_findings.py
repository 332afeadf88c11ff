"""The doctor and the status of a service name bad paths and nodes that keep losing contact."""

import pytest
from msgspec.structs import replace

from cluster.conditions.faults import fault_of
from cluster.features.doctor.findings.services import service_findings
from cluster.features.doctor.findings.unsteady import bad_path_findings, silence_findings
from cluster.model.networks.reach import BadPath, Reach, Silence
from tests.unit.cluster.dispatcher.network_objects import FRONT, WEB, node, task
from tools.support.builders import make_cluster, make_state, seconds

NOW = seconds(1000)


def state_with(*nodes):
    serving = task("t", WEB, "a", ("front", "10.0.1.3/24"))
    return make_state(make_cluster(), FRONT, WEB, serving, *nodes)


def missing(of, other, **path):
    return replace(of, reach=Reach(bad_paths=(BadPath(node_id=other, **path),)))


def silent_at(*moments, is_stall=False):
    made = (
        Silence(ended_at=seconds(at), length_ns=seconds(6), is_stall=is_stall) for at in moments
    )
    return replace(node("a", 1), silences=tuple(made))


@pytest.mark.parametrize(
    ("is_lossy", "severity", "fault"),
    [(False, "error", "has no connection with"), (True, "warning", "loses packets to or from")],
)
def test_a_path_that_both_ends_report_is_named_once(is_lossy, severity, fault):
    ends = missing(node("a", 1), "b", is_lossy=True), missing(node("b", 2), "a", is_lossy=is_lossy)
    state = state_with(*ends)
    [found] = bad_path_findings(state)
    assert (found.severity, found.text) == (severity, f"{fault} b in the networks of tasks")
    assert f"a {found.text}" in fault_of(state, WEB, NOW).summary
    assert not list(service_findings(state, NOW))


def test_a_path_to_a_node_that_is_down_is_no_second_finding():
    state = state_with(missing(node("a", 1), "b"), node("b", 2, state="down"))
    assert not list(bad_path_findings(state))
    assert fault_of(state, WEB, NOW) is None


def test_a_path_between_other_nodes_is_no_problem_of_a_service():
    state = state_with(node("a", 1), missing(node("b", 2), "c"), node("c", 3))
    assert fault_of(state, WEB, NOW) is None


def test_one_stall_is_a_note_for_ten_minutes():
    state = state_with(silent_at(900, is_stall=True))
    [found] = silence_findings(state, NOW)
    assert found.text.startswith("stood still for 6 s")
    assert (found.severity, found.affects_visitors) == ("note", False)
    assert fault_of(state, WEB, NOW) is None
    assert not list(silence_findings(state, seconds(1501)))


def test_a_node_that_keeps_losing_contact_is_announced():
    state = state_with(silent_at(100, 500, 700, 900))
    [found] = silence_findings(state, NOW)
    assert "keeps losing contact with the managers: 3 times within 10 minutes" in found.text
    assert found.affects_visitors
    assert "a, which keeps losing contact" in fault_of(state, WEB, NOW).summary
