"""Nodes probe each other, leave out what they do not reach, and end connections to lost tasks."""

import time

import pytest
from msgspec.structs import replace

from cluster.model.networks.reach import SHORT_SILENCE_S
from cluster.network.paths.quality import ROUND_S
from tools.lab.faults import blocked_tunnels
from tools.workloads.data_plane import PORT, eventually

FRONT = "frontnet00"
WEB = "10.50.1.200"


@pytest.fixture
def watching(plane):
    plane.watches_paths = True
    plane.send()
    yield plane
    plane.watches_paths = False
    plane.send()


def bad_paths(plane, host):
    other = {"lacks_service": True}  # no node has this reach, so the response comes at once
    reach = plane.lab.netd(host, "POST", "/reach", other)
    return [path["node_id"] for path in reach.get("bad_paths", ())]


def test_a_backend_behind_blocked_tunnels_is_left_out_until_they_are_open(watching):
    plane = watching
    with plane.holding("cli.1", "10.50.1.12") as held:
        with blocked_tunnels(plane.lab, 2):
            eventually(lambda: bad_paths(plane, 1) == ["node2"], "h1 to miss h2")
            assert plane.answering("cli.1", "tcp", WEB, count=4) == {"web.1": 4}
            eventually(lambda: bad_paths(plane, 2) == ["node1"], "h2 to miss h1")
            entrance = plane.lab.host(2).address
            assert plane.answering("client", "tcp", entrance, 8080, 4) == {"web.2": 4}
        eventually(lambda: not bad_paths(plane, 1), "h1 to reach h2")
        assert plane.answering("cli.1", "tcp", WEB, count=4) == {"web.1": 2, "web.2": 2}
        assert held.say("still here") == "still here"


def test_connections_with_a_lost_task_end_and_those_with_a_held_one_survive(watching):
    plane = watching
    tasks = plane.nets[FRONT].tasks
    before = dict(tasks)

    def peers():
        listed = plane.inside("web.1", "ss", "-Htn", "state", "established", f"sport = :{PORT}")
        return {line.split()[-1] for line in listed.stdout.splitlines()}

    of_other_tests = peers()

    def connected():
        return {peer.rpartition(":")[0] for peer in peers() - of_other_tests}

    with plane.holding("web.2", "10.50.1.11"), plane.holding("rr.1", "10.50.1.11") as survivor:
        try:
            tasks["rr.1"] = replace(tasks["rr.1"], state="draining", is_silent=True, is_held=True)
            del tasks["web.2"]
            plane.send(1)
            assert plane.ask("cli.1", "tcp", "10.50.1.31") == ["error TimeoutError"]
            tasks["rr.1"] = before["rr.1"]
            plane.send(1)
            time.sleep(ROUND_S)
            assert connected() == {"10.50.1.12", "10.50.1.31"}  # the task may still come back
            eventually(lambda: len(connected()) < 2, "a reset", limit_s=2 * SHORT_SILENCE_S)
            assert connected() == {"10.50.1.31"}
            assert survivor.say("still here") == "still here"
        finally:
            tasks.update(before)
