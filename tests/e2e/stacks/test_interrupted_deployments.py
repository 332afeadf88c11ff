"""A deployment whose client or leader is killed is kept or rolled back completely."""

import json
import random
import signal
import subprocess
import time
from collections.abc import Callable
from typing import Any

import pytest

from tools.lab.cluster import MANAGER, Cluster, lean, wait_for
from tools.lab.host import ROOT, environment

LONGEST_S = 3.0
"""The victim dies within this time after the deployment's begin: before it, in it, or after it."""

QUICK = {"update_config": {"monitor": "1s"}}


def begin(cluster: Cluster, *options: str, path: str) -> subprocess.Popen[bytes]:
    socket = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    program = str(ROOT / ".venv/bin/stack")
    return subprocess.Popen(
        [program, "-H", socket, "deploy", "-c", path, *options, "shop"],
        env=environment(),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


def the_client(cluster: Cluster, deploying: subprocess.Popen[bytes]) -> None:
    deploying.send_signal(signal.SIGKILL)


def the_leader(cluster: Cluster, deploying: subprocess.Popen[bytes]) -> None:
    cluster.lab.kill_stackd(MANAGER)
    cluster.lab.start_stackd(MANAGER)


@pytest.mark.parametrize(
    ("is_bad", "victim"),
    [
        (True, the_client),
        (False, the_leader),
    ],
)
def test_an_interrupted_atomic_deployment_is_kept_or_rolled_back_completely(
    cluster: Cluster, victim: Callable[[Cluster, Any], None], is_bad: bool
) -> None:
    def edition(name: str, *, crashes: bool) -> str:
        one = {**lean(**QUICK), "environment": {"EDITION": name}}
        other = {**one, "command": ["sh", "-c", "sleep 1; exit 3"]} if crashes else one
        return cluster.compose_file({"services": {"web": one, "api": other}})

    here = ("--resolve-image", "never", "--stable", "0")
    longer_than_it_runs = ("--resolve-image", "never", "--stable", "3")
    cluster.stack("deploy", "-c", edition("1", crashes=False), *here, "shop")
    rng = random.Random(f"atomic {victim.__name__} {is_bad}")
    path = edition("2", crashes=is_bad)
    deploying = begin(cluster, "--atomic", *longer_than_it_runs, path=path)
    time.sleep(rng.uniform(0, LONGEST_S))
    victim(cluster, deploying)

    def rollout() -> dict[str, Any]:
        return dict(cluster.api("GET", "/stacks/shop")["Rollout"])

    deploying.wait(timeout=300)
    wait_for(
        "the managers to decide",
        lambda: rollout()["State"] not in ("under way", "going back"),
        limit_s=120,
    )
    found = {}
    for name in ("shop_web", "shop_api"):
        [container] = cluster.wait_running(name, 1)
        found[name] = next(
            text
            for text in cluster.inspect(container)["Config"]["Env"]
            if text.startswith("EDITION=")
        )
    assert len(set(found.values())) == 1, f"half of a deployment: {found}, {rollout()}"
    shown_rollout = json.loads(cluster.stack("status", "shop", "--format", "json").stdout)[0][
        "rollout"
    ]
    assert shown_rollout["author"]
    assert shown_rollout["state"] == rollout()["State"]
    if is_bad:
        assert set(found.values()) == {"EDITION=1"}
    elif (rollout()["Revision"], rollout()["State"]) == (2, "held"):
        assert set(found.values()) == {"EDITION=2"}
    cluster.stack("deploy", "-c", edition("3", crashes=False), *here, "shop")
