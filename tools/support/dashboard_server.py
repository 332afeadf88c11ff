"""Serves the dashboard of a manager to a browser with `stack dashboard`."""

import contextlib
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from tools.lab.host import ROOT

STOP_LIMIT_S = 20


@contextlib.contextmanager
def dashboard_address(socket: Path, place: Sequence[str] = ()) -> Iterator[str]:
    """Run `stack dashboard` for the API at `socket`, and give the address that it prints.

    The address lets one browser in. `place` is a command that runs another one elsewhere.
    """
    command = [
        *place,
        str(ROOT / ".venv/bin/stack"),
        "-H",
        f"unix://{socket}",
        "dashboard",
        "--no-browser",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            address = process.stdout.readline().strip()
            assert address, f"'stack dashboard' ended with exit code {process.wait(STOP_LIMIT_S)}"
            yield address
        finally:
            process.terminate()
            process.wait(STOP_LIMIT_S)
