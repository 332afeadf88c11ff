"""Deployments go on while leaders are killed, and their jobs run once."""

import itertools
from concurrent.futures import Future, ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path

import pytest

from tools.lab.cluster import wait_for
from tools.lab.manager_group import MANAGERS, POLL_INTERVAL_S, ManagerGroup, healed

pytestmark = pytest.mark.timeout(900)

STACKS = [f"shop{number}" for number in range(7)]
KILLS = 10


@pytest.mark.variant(of="test_a_cluster_survives_the_loss_of_its_leader")
def test_seven_deployments_at_once_outlast_ten_kills_of_the_leader(
    group: ManagerGroup, tmp_path: Path
) -> None:
    def deploy(stack: str, host: int, release: int) -> None:
        runs = {"type": "bind", "source": str(tmp_path), "target": "/runs"}
        job = {
            "image": "stackyard/hello:1",
            "entrypoint": ["sh", "-c", f"echo {release} >> /runs/{stack}"],
            "volumes": [{**runs, "x-stack": {"same_on_all_nodes": True}}],
            "network_mode": "none",
            "deploy": {"mode": "replicated-job"},
        }
        file = group.compose_file({"services": {"migrate": job}})
        options = ("--atomic", "--stable", "0", "--resolve-image", "never")
        group.stack("deploy", *options, "-c", file, stack, host=host)

    def wait_until_begun(stack: str, deployment: Future[None]) -> None:
        def has_begun() -> bool:
            status, text = group.answer(leader, "GET", f"/stacks/{stack}")
            return deployment.done() or (status == HTTPStatus.OK and "Lease" in text)

        wait_for(f"the lease of {stack}", has_begun, pause_s=POLL_INTERVAL_S, limit_s=120)

    first, *others = STACKS
    with healed(group), ThreadPoolExecutor(len(STACKS)) as pool:
        for release in range(KILLS):
            leader = group.leader()
            followers = itertools.cycle(set(MANAGERS) - {leader})
            # A command gives up on a daemon that is gone before its first request.
            deployments = {first: pool.submit(deploy, first, leader, release)}
            wait_until_begun(first, deployments[first])
            for stack in others:
                deployments[stack] = pool.submit(deploy, stack, next(followers), release)
            aimed_at = others[release % len(others)]
            wait_until_begun(aimed_at, deployments[aimed_at])
            group.hurt(leader, "kill")
            group.lab.start_stackd(leader)
            for deployment in deployments.values():
                deployment.result()

    group.asked = group.leader()
    for stack in STACKS:
        assert (tmp_path / stack).read_text().split() == list(map(str, range(KILLS))), stack
        assert len(group.api("GET", f"/stacks/{stack}/revisions")) == KILLS
        assert group.api("GET", f"/stacks/{stack}")["Revision"] == KILLS
    group.stack("rm", "--yes", *STACKS)
