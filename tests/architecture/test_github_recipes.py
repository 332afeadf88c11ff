"""The workflows in the manual keep to GitHub's rules, which no test of the Action meets."""

import re
from pathlib import Path
from typing import Any

import yaml

DOCS = Path(__file__).parents[2] / "docs"
TEXT = (DOCS / "guide/pipelines.md").read_text() + (DOCS / "reference/ci.md").read_text()


def job(name: str) -> Any:
    [workflow] = re.findall(rf"```yaml\n(name: {name}\n.*?)```", TEXT, re.DOTALL)
    return yaml.safe_load(workflow)["jobs"][name]


def test_no_shortened_commit_is_suggested() -> None:
    assert not re.search(r"[`@][0-9a-f]{7,39}\b", TEXT)


def test_pull_requests_that_get_no_secrets_get_no_preview() -> None:
    assert job("preview")["if"].split(" && ") == [
        "github.event.pull_request.head.repo.full_name == github.repository",
        "github.event.pull_request.user.login != 'dependabot[bot]'",
    ]


def test_the_deployment_names_the_environment_that_is_to_hold_its_token() -> None:
    assert f"GitHub environment `{job('deploy')['environment']}`" in TEXT
