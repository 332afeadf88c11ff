"""Common failures say what has happened, and then what comes next.

Those of the scheduler are in `tests.simulation.test_outage_messages`.
"""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.agent.task_machine import Step, report_of_failure
from cluster.api.local_node import NOT_IN_SWARM
from cluster.errors import NotFound
from cluster.features.proxy.certificates import DomainStatus
from cluster.features.proxy.findings import _certificate_finding
from cluster.model.tasks.explanations import explain
from cluster.model.tasks.task import ContainerStatus, TaskError, TaskStatus
from cluster.model.tasks.task_state import TaskState
from stack.cli.main import run
from stack.engine import connection
from stack.engine_api.login_advice import login_advice
from stack.engine_api.well_known import FREE_SPACE
from stack.engine_api.wording import as_sentence
from stack.hosts.host import _login_error
from tests.support.manual_clock import START
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.released_shop import DEPLOY, NOW_S, Shop, shop

__all__ = ["shop"]

GET_ONE = (
    "create one with `stack node add root@HOST`, or connect with `stack cluster use root@HOST`"
)


@pytest.mark.parametrize(
    ("error", "cause", "next_step"),
    [
        (
            TaskError("exited", "task: non-zero exit (3)"),
            "its program exited with code 3",
            "Look for the cause in its log: `stack logs shop_web`.",
        ),
        (
            TaskError("out-of-memory", "task: non-zero exit (137): out of memory"),
            "it ran out of memory",
            "Raise its memory limit if it has one, or free memory on its node.",
        ),
        (
            TaskError(
                "stopped-unhealthy",
                "task: non-zero exit (143): dockerexec: unhealthy container: out of memory",
                "out of memory",
            ),
            "its health check failed: out of memory",
            "Fix what its health check reports, or the check, and deploy again.",
        ),
        (
            TaskError(
                "lost-with-engine",
                "task: non-zero exit (255): stopped with its host or Docker Engine",
            ),
            "it stopped with its host or Docker Engine",
            "It starts again by itself if its restart policy allows that.",
        ),
        (
            TaskError("no-image", "No such image: i:2"),
            "",
            "Check the image's name, and deploy with --with-registry-auth.",
        ),
        (
            TaskError("port-taken", "port is already allocated"),
            "",
            "Stop what uses that port, or publish another one.",
        ),
        (
            TaskError("no-program", "executable file not found in $PATH"),
            "",
            "Check its command, entrypoint and image.",
        ),
        (
            TaskError("no-space", "write /x: no space left on device"),
            "",
            f"{FREE_SPACE.capitalize()}.",
        ),
    ],
)
async def test_the_status_explains_a_failed_task(
    shop: Shop, error: TaskError, cause: str, next_step: str
) -> None:
    await shop.start(web={"image": "i"})
    shop.put_task("web", "web", state=TaskState.FAILED, at=NOW_S)
    [task] = shop.node.memory.view().tasks
    status = replace(task.status, container=ContainerStatus(exit_code=3)).with_error(error)
    shop.node.memory.put(replace(task, status=status))
    said = await shop.stack("status")
    assert f"  {cause or error.text}\n\nshop_web is down. {next_step}\n" in said
    assert await shop.stack("status", "--format", "{{.reason}}") == f"{error.text}\n"


def test_the_advice_of_an_error_replaces_that_of_its_reason() -> None:
    advice = login_advice("unauthorized", is_sent=True)
    report = report_of_failure(
        Step.PREPARE, NotFound("No such image: i", advice).because("no-image")
    )
    status = TaskStatus().with_error(report.error)
    assert status.error == f"No such image: i: {advice}"
    assert explain(status) == ("No such image: i", as_sentence(advice))


def test_a_server_without_a_cluster_says_how_to_get_one(cli: Cli) -> None:
    cli.engine.refusal = NOT_IN_SWARM
    cli("cluster", "inspect", code=1)
    assert cli.err.endswith(f"\nNo cluster was found there: {GET_ONE}\n")


def test_a_machine_without_a_server_says_how_to_get_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(connection, "DOCKER_SOCKET", f"{tmp_path}/d.sock")
    assert run(["-H", f"unix://{tmp_path}/d.sock", "ls"]) == 1
    assert capsys.readouterr().err.endswith(f"(no cluster was found: {GET_ONE})\n")


@pytest.mark.parametrize(
    ("output", "advice"),
    [
        (
            "Permission denied",
            "check the user's name, and add your key to the host with ssh-copy-id",
        ),
        ("Connection timed out", "check that the host is up, and that firewalls let SSH through"),
    ],
)
def test_a_failed_login_says_what_to_check(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    output: str,
    advice: str,
) -> None:
    (tmp_path / "ssh").write_text(f"#!/bin/sh\necho {output} >&2; exit 255\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert run(["-H", "ssh://h1", "ls"]) == 1
    assert capsys.readouterr().err.endswith(f"ssh failed: {output} ({advice})\n")
    assert str(_login_error(output, "")) == f"cannot log in: {output} ({advice})"


async def test_a_port_of_another_stack_is_refused_with_a_way_out(shop: Shop) -> None:
    await shop.start(web={"image": "i", "ports": ["8080:80"]})
    said = await shop.stack(*DEPLOY, "--detach", "blog", code=1)
    assert "port '8080' is already in use by service 'shop_web'" in said
    assert "as an ingress port: publish another one" in said


def test_an_expired_certificate_is_called_expired() -> None:
    certificate: Any = SimpleNamespace(expires_s=60)
    found = _certificate_finding("a.test", DomainStatus(certificate), START)
    assert found.text == "domain a.test has a certificate that expired at 1970-01-01 00:01:00 UTC"
    assert found.remedy == "see 'stack proxy status'"


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        ("error from registry: denied", "'docker login' again"),
        ("unexpected status from HEAD request: 403 Forbidden", "'docker login' again"),
        ("unexpected status from GET request: 429 Too Many Requests", "try again later"),
        ("toomanyrequests: retry-after: 1s", "try again later"),
    ],
)
def test_the_refusals_of_both_image_stores_get_advice(error: str, advice: str) -> None:
    assert advice in login_advice(error, is_sent=True)
    assert login_advice("open /var/lib/docker: permission denied", is_sent=True) == ""
