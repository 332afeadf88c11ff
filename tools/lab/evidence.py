"""Saves what explains a failed test, as the hosts and their logs are removed after the run."""

import shutil
from pathlib import Path

from tools.lab.cluster import HOSTS
from tools.lab.host import run
from tools.lab.lab import Lab


def save_evidence(lab: Lab, directory: Path) -> None:
    """Copy the logs of three hosts to a directory, and list what each process waits for."""
    directory.mkdir(parents=True, exist_ok=True)
    for index in HOSTS:
        for log in lab.host(index).directory.glob("*.log"):
            shutil.copyfile(log, directory / f"h{index}-{log.name}")
    processes = run("ps", "-e", "--forest", "-o", "pid,etimes,stat,wchan:24,comm", check=False)
    (directory / "processes.txt").write_text(processes.stdout)
