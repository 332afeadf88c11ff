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
    code: int
    log: str
    summary: str
    outputs: str


def run_action(
    copy: Path, project: Path, inputs: Mapping[str, str], env_command: Sequence[str] = ("env",)
) -> Job:
    """Run the scripts in a `copy` of the repository; `env_command` starts ``env`` on the runner."""
    assert inputs.keys() <= ACTION["inputs"].keys()
    values = {"steps.python.outputs.python-path": "python3"}
    for name, declared in ACTION["inputs"].items():
        values[f"inputs.{name}"] = inputs.get(name, declared.get("default", ""))
    home = Path(tempfile.mkdtemp(dir=project.parent))
    files = {"GITHUB_STEP_SUMMARY": home / "summary", "GITHUB_OUTPUT": home / "outputs"}
    runner = {"PATH": "/usr/bin:/bin", "HOME": home, "GITHUB_ACTIONS": "true", **files}
    for step in (one for one in ACTION["runs"]["steps"] if "run" in one):
        env = {name: values[text.strip("${ }")] for name, text in step["env"].items()}
        env |= {**runner, "GITHUB_ACTION_PATH": copy}
        words = [f"{name}={value}" for name, value in env.items()]
        done = subprocess.run(
            [*env_command, "-i", "-C", project, *words, "bash", "-ec", step["run"]],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=250, check=False,
        )  # fmt: skip
        assert done.returncode == 0 or step.get("id") == "deploy", done.stdout
    return Job(done.returncode, done.stdout, *(file.read_text() for file in files.values()))
