"""Real leaders are killed at the moment of a run."""

import os
import random
import time
from typing import Any

import pytest

from cluster.runtime.clock import SystemClock
from stack.engine_api.timestamps import unix_time
from tests.e2e.services.cron_services import job
from tools.lab.cluster import wait_for
from tools.lab.manager_group import HOSTS, MANAGERS, ManagerGroup

EVERY_S = 20
KILLS = int(os.environ.get("STACKYARD_SCHEDULE_KILLS", "2"))


def now_s() -> float:
    return SystemClock().now() / 1e9


@pytest.mark.variant(of="test_leaders_lost_at_the_moment_of_a_run_start_it_neither_twice_nor_never")
def test_a_leader_killed_at_the_moment_of_a_run_starts_it_neither_twice_nor_never(
    group: ManagerGroup, only_seed: int | None
) -> None:
    rng = random.Random(only_seed or 1)

    def schedule() -> dict[str, Any]:
        return dict(group.service("clock_job")["Schedule"])

    def is_idle() -> bool:
        return all(run["Outcome"] != "running" for run in schedule()["Runs"])

    def note_starts() -> None:
        """Ask the engines, which remember their last events only."""
        options = ("--since", str(int(began)), "--until", f"{now_s():.3f}")
        options += ("--filter", "event=start", "--filter", "label=com.docker.stack.namespace=clock")
        for host in HOSTS:
            starts.update(group.docker("events", *options, host=host).stdout.splitlines())

    began, starts = now_s(), set[str]()
    times = {"x-stack": {"schedule": f"@every {EVERY_S}s"}}
    group.deploy("clock", {"job": job("true", **times)})
    for _ in range(KILLS):
        leader = group.leader()
        group.asked = next(host for host in MANAGERS if host != leader)
        due = unix_time(wait_for("the next time", lambda: schedule()["NextAt"]))
        time.sleep(max(0, due + rng.choice((-0.05, 0.005, rng.uniform(0, 0.6))) - now_s()))
        group.lab.kill_stackd(leader)
        group.lab.start_stackd(leader)
        wait_for("the run to begin", lambda due=due: unix_time(schedule()["NextAt"]) > due)
        wait_for("the run to end", is_idle)
        runs = [run for run in schedule()["Runs"] if unix_time(run["DueAt"]) == due]
        assert [run["Outcome"] for run in runs] == ["completed"], schedule()
        note_starts()
    group.stack("service", "scale", "clock_job=0")
    wait_for("the last run to end", is_idle)

    note_starts()
    assert len(starts) == max(run["Number"] for run in schedule()["Runs"]), starts
