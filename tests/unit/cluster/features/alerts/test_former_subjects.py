"""The problems that a leader of 0.7.0 has told a receiver stay open across the upgrade."""

import json
from pathlib import Path

from msgspec.structs import replace

from cluster.features.alerts.former_subjects import with_former_subjects
from cluster.features.alerts.rules import Notice, ReceiverState, decide
from cluster.model.messages.diagnosis import finding
from tests.unit.cluster.features.alerts.alerted_world import CHAT
from tests.unit.cluster.features.alerts.troubled_cluster import troubles
from tests.unit.cluster.features.doctor.node_responses import A

REPORTED = json.loads(Path(__file__).with_name("reported_by_0.7.0.json").read_text())
"""What `rules.reported_after` of 0.7.0 has returned for the `troubles` that its doctor found."""


def notice_about(found) -> Notice:
    receiver = replace(CHAT, reported=REPORTED)
    state, _ = decide(ReceiverState(), "chat", receiver, found, 0)
    return decide(state, "chat", receiver, found, 3600)[1] or Notice()


def test_no_problem_fires_again_or_seems_to_end_although_no_line_is_the_same():
    # A line that is the same would keep its problem open by itself.
    found = [replace(problem, node=f"{problem.node}-renamed") for problem in troubles(days=2)]
    notice = notice_about(found)
    assert (notice.firing, notice.resolved) == ({}, {})


def test_such_a_problem_still_ends_and_hides_no_new_one():
    found = troubles()
    [full] = (problem for problem in found if problem.code == "disk.full")
    found.remove(full)
    found.append(replace(full, text="the disk of /var is nearly full", subject="a/disk/full//var"))
    notice = notice_about(found)
    assert list(notice.firing.values()) == ["[a] the disk of /var is nearly full"]
    assert list(notice.resolved.values()) == ["[a] the disk of /srv is nearly full"]


def test_the_node_that_is_down_leads_the_list_and_each_problem_has_its_own_subject():
    found = troubles()
    assert (found[0].code, found[0].node) == ("nodes.down", "c")
    assert len({problem.subject for problem in found}) == len(found)


def test_a_large_log_stays_open_although_its_size_has_another_unit():
    text = "service web: a log has 2 GB and no limit"
    found = finding("warning", "engine.large-log", A, text, "limit it").about(services=["web"])
    former = "a/engine/service web: a log has MB and no limit"
    assert [problem.subject for problem in with_former_subjects([found], {former})] == [former]
