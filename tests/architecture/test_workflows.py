"""The project's own workflows run all tests in one container, as root."""

import re
from typing import Any

import pytest
import yaml

from tools.lab.host import ROOT

WORKFLOWS = ROOT / ".github/workflows"
SHARED = "in-debian.yml"


def jobs_of(workflow: str) -> list[dict[str, Any]]:
    return list(yaml.safe_load((WORKFLOWS / workflow).read_text())["jobs"].values())


@pytest.mark.parametrize("workflow", ["pull-request.yml", "all-tests.yml"])
def test_each_job_that_tests_runs_in_the_shared_container(workflow: str) -> None:
    assert {job.get("uses") for job in jobs_of(workflow)} == {f"./.github/workflows/{SHARED}"}


def test_the_container_has_the_rights_and_programs_that_the_tests_of_backups_need() -> None:
    (job,) = jobs_of(SHARED)
    options = job["container"]["options"]
    assert "--privileged" in options
    assert not re.search(r"(^| )(-u|--user)\b", options)
    commands = [step.get("run") for step in job["steps"]]
    assert commands.index("scripts/bootstrap") < commands.index("${{ inputs.command }}")


def test_no_workflow_uses_the_runner_that_github_retires() -> None:
    assert [path.name for path in WORKFLOWS.iterdir() if "ubuntu-22.04" in path.read_text()] == []
