"""What a deployment waits for, names and acknowledges.

The command talks to a real API server, whose cluster is in memory. Each test plays the nodes.
"""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.features.doctor.findings.rollbacks import rollback_findings
from cluster.model.services.service import UpdateStatus
from cluster.model.tasks.task_state import TaskState
from stack.deploy import lease
from stack.engine.client import EngineClient
from stack.engine_api.rollout_rules import COMPLETED_FOR_GOOD
from stack.errors import Conflict
from tests.unit.stack.cli.released_shop import DEPLOY, NOW_S, Shop, shop
from tools.support.builders import make_node

__all__ = ["shop"]

NAMED = "warning: shop_job is still running, and the deployment has not waited for its end"
ONCE = {"image": "i", "restart": "no"}


@pytest.mark.parametrize(
    ("keys", "is_named"),
    [
        ({"restart": "no"}, True),
        ({"restart": "on-failure:3"}, True),
        ({"restart": "no", "healthcheck": {"disable": True}}, True),
        ({"restart": "no", "healthcheck": {"test": "true"}}, False),
        ({"restart": "no", "ports": ["80"]}, False),
        ({"restart": "always"}, False),
        ({}, False),
    ],
)
async def test_a_running_service_that_may_be_a_job_is_named_and_not_waited_for(
    shop: Shop, keys: dict[str, Any], is_named: bool
) -> None:
    await shop.start(job={"image": "i", **keys})
    assert (NAMED in await shop.stack(*DEPLOY)) == is_named
    assert (NAMED in await shop.stack("wait", "--stable", "0")) == is_named


async def test_a_service_that_has_run_for_hours_is_not_named(shop: Shop) -> None:
    await shop.start(age_s=7200, job=ONCE)
    assert NAMED not in await shop.stack(*DEPLOY)


async def test_a_service_without_a_restart_key_is_named_once_it_has_been_a_job(shop: Shop) -> None:
    await shop.start(job={"image": "i"})
    ended = {"state": TaskState.COMPLETE, "desired": TaskState.SHUTDOWN}
    shop.put_task("job", "job", COMPLETED_FOR_GOOD, **ended)
    Path("compose.yml").write_text("{name: shop, services: {job: {image: 'i:2'}}}")
    await shop.stack(*DEPLOY, "--detach")
    shop.put_task("second", "job", at=NOW_S)
    assert NAMED in await shop.stack(*DEPLOY)


async def test_a_job_is_waited_for_although_its_dependent_runs_already(shop: Shop) -> None:
    needs = {"job": {"condition": "service_completed_successfully"}}
    await shop.start(job={"image": "i"}, web={"image": "i", "depends_on": needs})
    said = await shop.stack(*DEPLOY, "--timeout", "0.1", code=5)
    assert "shop_job: 1/1 running: it has not completed yet" in said
    shop.put_task("job", "job", state=TaskState.COMPLETE, desired=TaskState.SHUTDOWN)
    assert NAMED not in await shop.stack(*DEPLOY)


@pytest.mark.parametrize(("state", "runs"), [("ready", True), ("down", False)])
async def test_the_old_version_is_not_said_to_run_on_a_node_that_is_down(
    shop: Shop, state: Any, runs: bool
) -> None:
    await shop.start(web={"image": "i"})
    shop.node.memory.put(make_node("n1", state=state))
    Path("compose.yml").write_text("{name: shop, services: {web: {image: 'i:2'}}}")
    said = await shop.stack(*DEPLOY, "--timeout", "0.1", code=5)
    assert ("the old version still runs" in said) == runs


async def test_a_deployment_of_the_previous_files_ends_the_warning_of_a_rollback(
    shop: Shop,
) -> None:
    await shop.start(web={"image": "i"})
    web = shop.node.memory.view().service_by_name("shop_web")
    back = UpdateStatus(state="rollback_completed", unreported_error="task: non-zero exit (3)")
    shop.node.memory.put(replace(web, update_status=back))
    await shop.stack("status")
    await shop.stack("wait", "--stable", "0")
    assert len(shop.findings()) == 1
    await shop.stack(*DEPLOY)
    assert shop.findings() == []
    assert len(shop.node.memory.view().revisions_of("shop")) == 1


async def test_the_advice_ends_the_warning_of_a_service_outside_stacks(shop: Shop) -> None:
    spec = {"Name": "solo", "TaskTemplate": {"ContainerSpec": {"Image": "i"}}}
    await shop.api("POST", "/services/create", spec)
    solo = shop.node.memory.view().service_by_name("solo")
    back = UpdateStatus(state="rollback_completed", unreported_error="task: non-zero exit (3)")
    shop.node.memory.put(replace(solo, update_status=back))
    [problem] = rollback_findings(shop.node.memory.view())
    await shop.stack(*problem.remedy.partition(": stack ")[2].split(), "--detach")
    assert shop.findings() == []


@pytest.mark.parametrize(
    ("command", "seconds"),
    [
        ("deploy -d --timeout 10m", 600),
        ("deploy -d --timeout 5", 60),
        ("deploy -d --wait-lock 90 --timeout 10m", 90),
        ("up -d --timeout 10m", 600),
        ("up -d --wait-timeout 900", 900),
        ("up -d --force-recreate --resolve-image never --timeout 10m", 600),
        ("rollback -d --timeout 10m shop 1", 600),
        ("rm --yes --timeout 10m shop", 600),
    ],
)
async def test_a_command_says_that_it_waits_for_the_lock_as_long_as_its_timeout(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, command: str, seconds: int
) -> None:
    lease_stack = EngineClient.lease_stack
    refusals = []

    def press_ctrl_c_after_one_attempt(*arguments: Any) -> Any:
        if refusals:
            raise KeyboardInterrupt
        try:
            return lease_stack(*arguments)
        except Conflict as refusal:
            refusals.append(refusal)
            raise

    await shop.start(web={"image": "i"})
    if "--force-recreate" not in command:
        Path("compose.yml").write_text("{name: shop, services: {web: {image: 'i:2'}}}")
    await shop.api("POST", "/stacks/shop/lease", {"Holder": "ann", "Seconds": 30})
    monkeypatch.setattr(EngineClient, "lease_stack", press_ctrl_c_after_one_attempt)
    monkeypatch.setattr(lease, "_POLL_S", 0)
    said = await shop.stack(*command.split(), code=130)
    assert f"Waiting up to {seconds} s for another deployment of shop to end" in said
