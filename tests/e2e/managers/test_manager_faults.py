"""Managers that are killed, suspended or disconnected: no acknowledged write is lost."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import lean, wait_for
from tools.lab.manager_group import MANAGERS, WORKERS, ManagerGroup, healed

FAULTS = ("kill", "freeze", "cut")
NO_LEADER = "more than half of the managers"
UNKNOWN = "check before you retry"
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


def test_a_cluster_recovers_from_the_loss_of_two_managers(group: ManagerGroup) -> None:
    leader = group.asked = group.leader()
    group.deploy("shop", {"web": lean(replicas=2, placement=ON_WORKERS)})
    before = group.container_ids()
    kept = next(host for host in MANAGERS if host != leader)
    names = {group.write(host) for host in MANAGERS}
    with healed(group):
        for host in MANAGERS:
            if host != kept:
                group.hurt(host, "kill")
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
