"""Runs the shell steps of action.yml with the variables that a runner of GitHub gives them."""

import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import yaml

ROOT = Path(__file__).parents[2]
ACTION = yaml.safe_load((ROOT / "action.yml").read_text())


class Job(NamedTuple):
    """A finished job; `outputs` are those of its last step."""

    code: int
    log: str
    summary: str
    outputs: str


def run_action(
    copy: Path,
    project: Path,
    inputs: Mapping[str, str],
    env_command: Sequence[str] = ("env",),
    *,
    variables: Mapping[str, str] | None = None,
    set_up_python: str = "",
) -> Job:
    """Run the scripts in a `copy` of the repository, up to the first step that fails.

    `env_command` starts ``env`` on the runner, and `variables` are those of the job.
    `set_up_python` is the path that actions/setup-python gives, or "" if that step fails.
    """
    assert inputs.keys() <= ACTION["inputs"].keys()
    values = {}
    for name, declared in ACTION["inputs"].items():
        values[f"inputs.{name}"] = inputs.get(name, declared.get("default", ""))
    home = Path(tempfile.mkdtemp(dir=project.parent))
    summary = home / "summary"
    outputs = home / "outputs"
    summary.touch()
    runner = {"PATH": "/usr/bin:/bin", "HOME": home, "GITHUB_ACTIONS": "true", **(variables or {})}
    runner |= {"GITHUB_STEP_SUMMARY": summary, "GITHUB_OUTPUT": outputs, "GITHUB_ACTION_PATH": copy}
    for step in ACTION["runs"]["steps"]:
        if "uses" in step:
            if not values[step["if"].removesuffix(" == ''")]:
                assert set_up_python or step["continue-on-error"]
                values[f"steps.{step['id']}.outputs.python-path"] = set_up_python
            continue
        env = {name: _evaluated(text, values) for name, text in step.get("env", {}).items()}
        words = [f"{name}={value}" for name, value in (runner | env).items()]
        outputs.write_text("")
        done = subprocess.run(
            [*env_command, "-i", "-C", project, *words, "bash", "-ec", step["run"]],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=250, check=False,
        )  # fmt: skip
        if done.returncode != 0:
            break
        for line in outputs.read_text().splitlines():
            name, _, value = line.partition("=")
            values[f"steps.{step['id']}.outputs.{name}"] = value
    return Job(done.returncode, done.stdout, summary.read_text(), outputs.read_text())


def _evaluated(expression: str, values: Mapping[str, str]) -> str:
    """Return the first value that is not empty of an expression such as ``${{ a || b }}``."""
    names = expression.strip("${ }").split(" || ")
    return next((values[name] for name in names if values[name]), "")
