"""Managers that are killed, suspended or disconnected: no acknowledged write is lost."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import lean, wait_for
from tools.lab.faults import cut_link
from tools.lab.manager_group import HOSTS, MANAGERS, WORKERS, ManagerGroup, healed

FAULTS = ("kill", "freeze", "cut")
NO_LEADER = "more than half of the managers"
UNKNOWN = "check before you retry"
ANOTHER_FAULT = pytest.mark.variant(
    of="test_a_cluster_recovers_from_the_loss_of_two_managers[kill]"
)
ON_WORKERS = {"constraints": ["node.role==worker"]}


def one_leads(group: ManagerGroup) -> bool:
    """Whether all managers name the same leader."""
    return len(group.leaders()) == 1 and group.leaders() != {0}


def workers_ready(group: ManagerGroup) -> bool:
    """Whether the leader has a session with both workers."""
    return all(group.node_of(worker)["Status"]["State"] == "ready" for worker in WORKERS)


@pytest.mark.parametrize("how", FAULTS)
def test_a_cluster_survives_the_loss_of_its_leader(
    group: ManagerGroup, measure: Measure, how: str
) -> None:
    old = group.leader()
    rest = [host for host in MANAGERS if host != old]
    names = {group.write(host) for host in MANAGERS}
    with healed(group):
        group.hurt(old, how)
        with measure(f"the first write after the leader's fault ({how})"):
            name, _ = group.first_write(rest)
        names.add(name)
        leader = group.asked = group.leader(rest)
        assert leader in rest
        for host in rest:
            assert names <= group.written(host)
        with measure(f"workers are back at the new leader ({how})"):
            wait_for("the workers' sessions", lambda: workers_ready(group))
        group.deploy("shop", {"web": lean()})
        if how == "cut":
            # It reports that it has no quorum instead of showing a state that may be outdated.
            status, text = group.answer(old, "GET", "/services")
            assert status == 503
            assert "does not have a leader" in text
    wait_for("one leader", lambda: one_leads(group))
    for host in MANAGERS:
        assert names <= group.written(host)
        assert len(group.api("GET", "/services", host=host)) == 1


@pytest.mark.variant(of="test_the_history_of_a_fault_schedule_is_linearizable")
def test_a_cluster_survives_the_loss_of_a_follower(group: ManagerGroup) -> None:
    leader = group.asked = group.leader()
    lost, other = (host for host in MANAGERS if host != leader)
    group.deploy("shop", {"web": lean(replicas=2, placement=ON_WORKERS)})
    before = group.container_ids()
    for how in FAULTS:
        with healed(group):
            group.hurt(lost, how)
            names = {group.write(host) for host in (leader, other, leader, other)}
            assert group.leader((leader, other)) == leader, how
        wait_for(f"one leader after the {how}", lambda: one_leads(group))
        assert group.leaders() == {leader}, how  # the returned manager caused no election
        assert names <= group.written(lost), how
        assert group.container_ids() == before, how


@pytest.mark.parametrize(
    "how",
    ["kill", pytest.param("freeze", marks=ANOTHER_FAULT), pytest.param("cut", marks=ANOTHER_FAULT)],
)
def test_a_cluster_recovers_from_the_loss_of_two_managers(group: ManagerGroup, how: str) -> None:
    leader = group.asked = group.leader()
    group.deploy("shop", {"web": lean(replicas=2, placement=ON_WORKERS)})
    before = group.container_ids()
    kept = next(host for host in MANAGERS if host != leader)
    names = {group.write(host) for host in MANAGERS}
    with healed(group):
        for host in MANAGERS:
            if host != kept:
                group.hurt(host, how)
        config = {"Name": "lost", "Data": "eA=="}
        requests = [("POST", "/configs/create", config), ("GET", "/services", None)]
        with ThreadPoolExecutor() as pool:
            refused = list(pool.map(lambda request: group.answer(kept, *request), requests))
        for status, text in refused:
            assert status == 503, text
        # Whoever led has to say that it does not know what becomes of the write.
        assert UNKNOWN in refused[0][1] or NO_LEADER in refused[0][1]
        assert NO_LEADER in refused[1][1]
        missing = {f"h{host}" for host in MANAGERS if host != kept}
        assert all(f"{name} (" in refused[1][1] for name in missing)
        found = json.loads(group.stack("cluster", "doctor", "--json", host=kept, code=1).stdout)
        assert {one["Node"] for one in found} == {*missing, f"h{kept}"}
        # What is asked of the node itself is answered, and what runs goes on.
        assert group.swarm_state(kept)["ControlAvailable"]
        _, metrics = group.answer(kept, "GET", "/metrics")
        assert "\nstackyard_raft_has_leader 0.0\n" in metrics
        assert "\nswarm_manager_services_total 1.0\n" in metrics
        assert group.container_ids() == before
    wait_for("one leader", lambda: one_leads(group))
    group.asked = group.leader()
    for host in MANAGERS:
        assert names <= group.written(host)
    wait_for("the workers' sessions", lambda: workers_ready(group))
    assert group.container_ids() == before
    assert group.write(kept) in group.written(group.asked)


@pytest.mark.variant(of="test_a_cluster_recovers_from_the_loss_of_two_managers[kill]")
def test_a_cluster_recovers_after_all_managers_were_killed(
    group: ManagerGroup, measure: Measure
) -> None:
    group.deploy("shop", {"web": lean(replicas=2)})
    before = group.container_ids()
    names = {group.write(host) for host in MANAGERS}
    with healed(group):
        for host in MANAGERS:
            group.lab.kill_stackd(host)
        assert group.container_ids() == before
    with measure("the first write after all managers were killed and started"):
        group.first_write(MANAGERS)
    group.asked = group.leader()
    for host in MANAGERS:
        assert names <= group.written(host)
    for host in HOSTS:
        group.wait_for_node(host, "ready")
    assert {c.id for c in group.wait_running("shop_web", 2)} == before


@pytest.mark.variant(of="test_tasks_of_a_host_that_lost_power_are_replaced")
def test_tasks_of_a_lost_worker_run_elsewhere(group: ManagerGroup, measure: Measure) -> None:
    leader = group.asked = group.leader()
    group.deploy("shop", {"web": lean(placement=ON_WORKERS)})
    [lost] = group.wait_running("shop_web", 1)
    with healed(group):
        with measure("tasks run elsewhere after a power cut, three managers"):
            group.lab.poweroff(lost.host)
            [moved] = group.wait_running("shop_web", 1, without={lost.id})
        assert group.leader() == leader
    assert group.wait_running("shop_web", 1) == [moved]


@pytest.mark.variant(of="test_the_leader_hands_over_only_to_a_manager_and_for_a_node_that_is_down")
def test_a_manager_takes_over_for_a_worker_that_does_not_reach_the_leader(
    group: ManagerGroup,
) -> None:
    old = group.leader()
    with cut_link(group.lab, old, WORKERS[0]):
        wait_for("another leader", lambda: one_leads(group) and group.leaders() != {old})
        wait_for("the workers' sessions", lambda: workers_ready(group))


@pytest.mark.variant(
    of="test_a_manager_that_starts_outside_its_certificate_waits_for_its_clock_to_be_set"
)
def test_the_only_manager_counts_no_node_as_down_that_its_clock_shuts_out(
    group: ManagerGroup,
) -> None:
    only = group.asked = group.leader()
    for host in MANAGERS:
        if host != only:
            group.stack("node", "demote", group.swarm_state(host)["NodeID"])
            group.wait_role(host, "worker")
    group.lab.give_clock(only)
    try:
        group.lab.kill_stackd(only)
        group.lab.set_clock(only, 92 * 86_400)
        group.lab.start_stackd(only)
        wait_for(
            "a worker to have been away for long", lambda: group.swarm_state(WORKERS[0])["Error"]
        )
        said = group.stack("cluster", "doctor", code=1).stdout
        assert re.search(rf"clock +h{only} .*the clock is wrong", said)
        assert "is down" not in said
    finally:
        group.lab.take_clock(only)
    wait_for("the workers' sessions", lambda: workers_ready(group))


@pytest.mark.variant(of="test_a_leader_with_a_wrong_clock_hands_over_to_the_others_in_turn")
def test_a_leader_whose_clock_is_months_ahead_costs_the_others_nothing(group: ManagerGroup) -> None:
    for host in MANAGERS:
        group.lab.give_clock(host)
    wrong = group.asked = group.leader()
    rest = [host for host in MANAGERS if host != wrong]
    group.deploy("shop", {"web": lean(replicas=2, placement=ON_WORKERS)})
    before = group.container_ids()
    try:
        group.lab.set_clock(wrong, 92 * 86_400)
        group.asked = group.leader(rest)
        for host in rest:
            group.write(host)
        wait_for("the workers' sessions", lambda: workers_ready(group))
        wait_for(
            "the doctor to name the clock",
            lambda: re.search(
                rf"h{wrong} .*its clock", group.stack("cluster", "doctor", code=None).stdout
            ),
        )
    finally:
        for host in MANAGERS:
            group.lab.take_clock(host)
    group.wait_for_node(wrong, "ready")
    assert group.container_ids() == before
